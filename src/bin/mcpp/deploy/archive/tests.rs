use proptest::prelude::*;
use tar::{EntryType, Header};

use super::*;
use crate::deploy::manifest::{Section, VERSION};

/// A path, a type, and the content or the link's target.
type Item = (Vec<u8>, EntryType, Vec<u8>);

fn item(path: &str, kind: EntryType, rest: &str) -> Item {
    (path.into(), kind, rest.into())
}

/// A tar archive with names exactly as given.
fn to_tar(items: &[Item]) -> Vec<u8> {
    let mut tar = Builder::new(Vec::new());
    let mut append = |kind, content: &[u8]| {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(5);
        header.set_gid(6);
        header.set_cksum();
        tar.append(&header, content).unwrap();
    };
    for (path, kind, rest) in items {
        append(EntryType::GNULongName, path);
        if kind.is_symlink() || kind.is_hard_link() {
            append(EntryType::GNULongLink, rest);
        }
        append(*kind, if kind.is_file() { rest } else { &[] });
    }
    tar.into_inner().unwrap()
}

fn from_tar(bytes: &[u8]) -> Vec<Item> {
    let read = |entry: io::Result<tar::Entry<'_, &[u8]>>| {
        let mut entry = entry.unwrap();
        let mut rest = entry.link_name_bytes().unwrap_or_default().into_owned();
        entry.read_to_end(&mut rest).unwrap();
        (entry.path_bytes().into_owned(), entry.header().entry_type(), rest)
    };
    tar::Archive::new(bytes).entries().unwrap().map(read).collect()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn gunzip(bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    MultiGzDecoder::new(bytes).read_to_end(&mut plain).unwrap();
    plain
}

#[test]
fn a_fingerprint_depends_on_the_files_but_not_on_their_order() {
    use EntryType::{Directory, Link, Regular, Symlink};
    let fingerprint = |files: &[(&str, EntryType, &str)]| {
        let mut items = vec![item("root", Directory, "")];
        items.extend(files.iter().map(|(path, kind, rest)| item(path, *kind, rest)));
        Inventory::read(to_tar(&items).as_slice(), Path::new("root"), &|_| Ok(())).unwrap().fingerprint
    };
    let (file, hard, soft) =
        (("root/a", Regular, "one"), ("root/b", Link, "root/a"), ("root/c", Symlink, "a"));
    let original = fingerprint(&[file, hard, soft]);

    assert_eq!(fingerprint(&[soft, ("root/b", Regular, "one"), ("root/a", Link, "root/b")]), original);
    assert_ne!(fingerprint(&[file, soft]), original);
    assert_ne!(fingerprint(&[("root/a", Regular, "two"), hard, soft]), original);
    assert_ne!(fingerprint(&[file, hard, ("root/c", Symlink, "b")]), original);
    assert_ne!(fingerprint(&[file, hard, ("root/d", Symlink, "a")]), original);
}

/// A backup with one section, whose root is `root`.
fn write(items: &[Item]) -> io::Result<Vec<u8>> {
    let file = tempfile::NamedTempFile::new()?;
    let manifest =
        Manifest { version: VERSION, sections: vec![Section::Templates("/t".into())], ..Manifest::default() };
    let mut writer = ArchiveWriter::new(file.reopen()?, &manifest)?;
    writer.append(to_tar(items).as_slice(), "root".as_ref(), &|_| Ok(()))?;
    writer.finish()?;
    std::fs::read(file.path())
}

fn open(bytes: &[u8]) -> Result<Archive, String> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    Archive::open(file.path(), &|_| Ok(()))
}

fn extract(archive: &Archive) -> Vec<Item> {
    let file = tempfile::NamedTempFile::new().unwrap();
    let sink =
        || TarSink { tar: Builder::new(file.reopen().unwrap()), root: "root".into(), emptied: [].into() };
    archive.extract(&|_| Ok(()), &mut |_| Some(Box::new(sink()))).unwrap();
    from_tar(&std::fs::read(file.path()).unwrap())
}

fn sample() -> Vec<Item> {
    vec![
        item("root", EntryType::Directory, ""),
        item("root/link", EntryType::Symlink, "/etc"),
        item("root/file", EntryType::Regular, "text"),
    ]
}

#[test]
fn a_changed_archive_is_refused_with_the_cause() {
    use EntryType::{Link, Regular};
    let intact = gunzip(&write(&sample()).unwrap());
    let replaced = |old: &str, new: &str| {
        let at = memchr::memmem::find(&intact, old.as_bytes()).unwrap();
        [&intact[..at], new.as_bytes(), &intact[at + old.len()..]].concat()
    };
    // The manifest, the root and the link.
    let start = &intact[..4 * 512];
    let with = |items: &[Item]| [start, &to_tar(items)].concat();
    for (plain, expected) in [
        (with(&[item("/etc/passwd", Regular, "")]), "the path /etc/passwd is absolute"),
        (with(&[item("data/0/../../x", Regular, "")]), "has `..`"),
        (with(&[item("data/0/link/passwd", Regular, "")]), "link/passwd is below a link"),
        (with(&[item("data/0/./link", Regular, "")]), "is below a link"),
        (with(&[item("data/0/hard", Link, "data/0/link/passwd")]), "is below a link"),
        (
            with(&[item("data/0/hard", Link, "data/0/link"), item("data/0/hard/x", Regular, "")]),
            "is below a link",
        ),
        (with(&[item("data/0/hard", Link, "manifest.json")]), "is outside data/0"),
        (with(&[item("data/0/a\0b", Regular, "")]), "zero byte"),
        (with(&[item(&"a".repeat(2 << 20), Regular, "")]), "header exceeds 1 MiB"),
        (with(&[item("other", Regular, "")]), "other does not belong there"),
        (with(&[]), "is cut off"),
        (replaced("text", "test"), "the checksum of data/0 is wrong"),
        (replaced("\"/t\"", "\"/u\""), "the checksum of manifest.json is wrong"),
        (replaced("\"/t\"", "\"..\""), "is relative or has `..`"),
        (replaced("\"version\": 1", "\"version\": 2"), "has version 2, and this mcpp reads up to 1; upgrade"),
        (to_tar(&sample()), "is not a backup of mcpp"),
    ] {
        let error = open(&gzip(&plain)).err().unwrap_or_default();
        assert!(error.contains(expected), "{expected}: {error}");
    }
    assert!(open(b"").err().unwrap().contains("is not a backup") && open(&gzip(&intact)).is_ok());
}

#[test]
fn input_that_could_not_be_restored_fails_the_backup() {
    let below_link = [sample(), vec![item("root/link/x", EntryType::Regular, "")]].concat();
    assert!(write(&below_link).unwrap_err().to_string().contains("below a link"));
    let (file, tar) = (tempfile::tempfile().unwrap(), to_tar(&sample()));
    let mut writer = ArchiveWriter::new(file, &Manifest::default()).unwrap();
    // The stream ends between two entries.
    assert!(writer.append(&tar[..tar.len() - 1024], "root".as_ref(), &|_| Ok(())).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: prop::test_runner::RngSeed::Fixed(38), ..ProptestConfig::default() })]

    #[test]
    fn any_names_survive_and_any_damage_is_found(
        files in prop::collection::btree_map("[a-zé \n]{1,120}", (any::<bool>(), "[a-z./]{1,99}"), 0..8),
        at in any::<prop::sample::Index>(),
        flip in 1..=255u8,
    ) {
        let kind = |is_link| if is_link { EntryType::Symlink } else { EntryType::Regular };
        let mut items = vec![item("root", EntryType::Directory, "")];
        items.extend(files.iter().map(|(name, (is_link, rest))| item(&format!("root/{name}"), kind(*is_link), rest)));
        let mut bytes = write(&items).unwrap();
        prop_assert_eq!(&extract(&open(&bytes).unwrap()), &items);
        let at = at.index(bytes.len());
        prop_assert!(open(&bytes[..at]).is_err());
        bytes[at] ^= flip;
        // Gzip's header has bytes without meaning.
        prop_assert!(open(&bytes).map_or(true, |archive| extract(&archive) == items));
    }
}
