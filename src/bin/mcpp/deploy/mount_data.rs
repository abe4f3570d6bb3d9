//! Reads, writes and deletes the data of mounts, for a backup, a restore and a [copy of a volume](super::volume_copy).
//!
//! * The engine reads and writes the files, through a *copy container* with only that mount. Owners are thus kept
//!   without root, and the deployment's own container is not locked.
//! * It is started only on Podman, which would lose owners otherwise. On Docker, its image needs no program.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::archive::{Archive, BUFFER_SIZE, FileEntry, Progress, SectionOutput, TarSink};
use super::host::has_data;
use super::manifest::VolumeSpec;
use super::plan::DataRestore;
use super::sparse::SparseFiller;
use super::spec::{MountSource, object, text};
use super::transaction::Transaction;
use super::{DeployError, Deployer};
use mcpp::base::lexer::percent::percent_encode;
use mcpp::base::sorting::{IntoMap as _, SharedSort as _};
use mcpp::containers::EngineProduct;

/// The mount point in a copy container, below `/`.
const MOUNT_POINT: &str = "mcpp-copy";

/// The number of buffers between the engine's connection and the archive's thread.
const QUEUE_LENGTH: usize = 16;

/// The messages of GNU's and BusyBox's tar about a socket, or a file that changes. Comparing two readings finds the latter.
const TAR_WARNINGS: [&str; 8] = [
    "socket ignored",
    "file changed as we read it",
    "removed before we read it",
    "shrank by",
    "short read",
    "No such file or directory",
    "error exit delayed",
    "due to previous errors",
];

struct ChannelReader {
    receiver: mpsc::Receiver<Vec<u8>>,
    current: io::Cursor<Vec<u8>>,
}

impl ChannelReader {
    fn new(receiver: mpsc::Receiver<Vec<u8>>) -> ChannelReader {
        ChannelReader { receiver, current: io::Cursor::default() }
    }
}

impl Read for ChannelReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64 {
            let Some(next) = self.receiver.blocking_recv() else { return Ok(0) };
            self.current = io::Cursor::new(next);
        }
        self.current.read(buffer)
    }
}

struct ChannelWriter(mpsc::Sender<Vec<u8>>);

impl ChannelWriter {
    fn buffered(sender: mpsc::Sender<Vec<u8>>) -> BufWriter<ChannelWriter> {
        BufWriter::with_capacity(BUFFER_SIZE, ChannelWriter(sender))
    }
}

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .blocking_send(bytes.to_vec())
            .map(|()| bytes.len())
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Creates a copy container. If it is started, it runs `tar` as root, without a network and a log.
async fn create_copy_container(
    transaction: &mut Transaction<'_>,
    image: &str,
    mount: Value,
) -> Result<String, DeployError> {
    // The engine would create a volume for each that the image declares.
    let described = super::image::describe(&transaction.deployer.client, image).await?.unwrap_or_default();
    let unused =
        object(&described["Config"]["Volumes"]).into_iter().map(|(path, _)| (path, "")).into_members();
    let body = json!({
        "Image": image,
        "Entrypoint": ["tar"],
        "Cmd": ["-c", "-f", "-", "-C", "/", MOUNT_POINT],
        "User": "0",
        "WorkingDir": "/",
        "Env": ["LC_ALL=C"],
        // The image's labels must not make it a deployment.
        "Labels": { "template": "", "managed-by": "", "mcpp.collect": "false" },
        "Healthcheck": { "Test": ["NONE"] },
        "HostConfig": {
            "Mounts": [mount],
            "Tmpfs": unused,
            "NetworkMode": "none",
            "LogConfig": { "Type": "none" },
            "SecurityOpt": ["label=disable"],
        },
    });
    transaction.create_unnamed("a container to copy data", body, false).await
}

/// A copy container that reads its mount once.
pub(super) struct MountReader {
    id: String,
    source: MountSource,
}

impl MountReader {
    pub async fn create(
        transaction: &mut Transaction<'_>,
        source: &MountSource,
        image: &str,
    ) -> Result<MountReader, DeployError> {
        let mount = source.to_engine(&format!("/{MOUNT_POINT}"), true);
        let id = create_copy_container(transaction, image, mount).await?;
        Ok(MountReader { id, source: source.clone() })
    }

    /// Passes the mount to `consume`, as a tar archive and the name of its root. The outer error is the engine's.
    pub async fn read<T: Send + 'static>(
        self,
        deployer: &Deployer,
        consume: impl FnOnce(&mut dyn Read, &Path, Progress<'_>) -> io::Result<T> + Send + 'static,
    ) -> Result<io::Result<T>, DeployError> {
        let (sender, consumed) = start_consumer(deployer, consume);
        let sent = self.send(deployer, sender).await;
        let consumed = consumed.await;
        sent.map(|()| consumed)
    }

    /// Sends the mount as a tar archive, and removes the container.
    async fn send(self, deployer: &Deployer, out: mpsc::Sender<Vec<u8>>) -> Result<(), DeployError> {
        let read =
            deployer.interruptible(read_mount(deployer, &self.id, &self.source.to_string(), out)).await;
        deployer.client.remove(&self.id, false).await?;
        read
    }
}

/// Runs `consume` in a thread, on the tar archive that the returned channel receives.
fn start_consumer<T: Send + 'static>(
    deployer: &Deployer,
    consume: impl FnOnce(&mut dyn Read, &Path, Progress<'_>) -> io::Result<T> + Send + 'static,
) -> (mpsc::Sender<Vec<u8>>, impl Future<Output = io::Result<T>>) {
    let (sender, receiver) = mpsc::channel(QUEUE_LENGTH);
    let consumed = deployer.in_thread(0, move |progress| {
        consume(&mut ChannelReader::new(receiver), MOUNT_POINT.as_ref(), progress)
    });
    (sender, consumed)
}

/// Where a section of a new backup comes from.
#[derive(Clone, Copy)]
pub(super) enum SectionInput<'a> {
    /// A mount, and an image for its copy container.
    Mount(&'a MountSource, &'a str),
    /// A directory that this process reads.
    Directory(&'a Path),
}

impl fmt::Display for SectionInput<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SectionInput::Mount(source, _) => source.fmt(f),
            SectionInput::Directory(path) => path.display().fmt(f),
        }
    }
}

/// Passes a section to `consume`, as a tar archive and the name of its root. Returns `None` if that archive breaks off, as
/// it does when a file changes its size. `output` is the file that `consume` writes.
pub(super) async fn read<T: Send + 'static>(
    transaction: &mut Transaction<'_>,
    input: SectionInput<'_>,
    output: &Path,
    consume: impl FnOnce(&mut dyn Read, &Path, Progress<'_>) -> io::Result<T> + Send + 'static,
) -> Result<Option<T>, DeployError> {
    let deployer = transaction.deployer;
    let (sender, consumed) = start_consumer(deployer, consume);
    let read = match input {
        SectionInput::Mount(source, image) => {
            MountReader::create(transaction, source, image).await?.send(deployer, sender).await
        }
        SectionInput::Directory(path) => {
            let root = path.to_owned();
            let read = deployer.in_thread(0, move |_| {
                let mut tar = tar::Builder::new(ChannelWriter::buffered(sender));
                tar.follow_symlinks(false);
                tar.sparse(false);
                tar.append_dir_all(MOUNT_POINT, root.canonicalize()?)?;
                tar.into_inner()?.flush()
            });
            read.await.map_err(|cause| DeployError::from_file("read", path, &cause))
        }
    };
    match (consumed.await, read) {
        (Err(cause), _) if cause.raw_os_error().is_some() => {
            Err(DeployError::from_file("write", output, &cause))
        }
        (_, Err(error)) => Err(error),
        (Err(cause), _) if cause.kind() == io::ErrorKind::InvalidData => {
            Err(DeployError::Failed(format!("cannot read {input}: {cause}")))
        }
        (consumed, Ok(())) => deployer.check_interrupted().map(|()| consumed.ok()),
    }
}

/// Whether a container has anything but directories below `path`, or that cannot be found out.
pub(super) async fn has_files(deployer: &Deployer, container: &str, path: &str) -> bool {
    let (sender, receiver) = mpsc::channel(QUEUE_LENGTH);
    let search = deployer.in_thread(0, move |_| {
        let mut archive = tar::Archive::new(ChannelReader::new(receiver));
        let is_file =
            |entry: io::Result<tar::Entry<'_, _>>| !entry.is_ok_and(|one| one.header().entry_type().is_dir());
        archive.entries().map_or(true, |mut all| all.any(is_file))
    });
    let downloaded = deployer.client.download(container, &format!("{path}/."), sender).await;
    search.await || downloaded.is_err()
}

async fn read_mount(
    deployer: &Deployer,
    id: &str,
    name: &str,
    out: mpsc::Sender<Vec<u8>>,
) -> Result<(), DeployError> {
    let client = &deployer.client;
    let failed = |error| DeployError::from_engine(&format!("read {name}"), &error);
    if client.product() != EngineProduct::Podman {
        return client.download(id, &format!("/{MOUNT_POINT}"), out).await.map_err(failed);
    }
    let stderr = client.run_attached(id, out.clone()).await.map_err(|error| {
        DeployError::Failed(format!("{}; on Podman, the deployment's image needs `tar`", failed(error)))
    })?;
    if out.is_closed() {
        return Ok(());
    }
    if let Some(error) =
        stderr.lines().find(|line| !TAR_WARNINGS.iter().any(|warning| line.contains(warning)))
    {
        return Err(DeployError::Failed(format!("cannot read {name}: {error}")));
    }
    Ok(())
}

/// Data that is complete, but still has a temporary name.
pub(super) struct StagedData {
    temporary: PathBuf,
    target: PathBuf,
    previous: Option<PathBuf>,
    replaces_data: bool,
}

impl StagedData {
    pub fn put_in_place(&self, transaction: &mut Transaction<'_>) -> Result<(), DeployError> {
        if !self.replaces_data && has_data(&self.target) {
            return Err(DeployError::Failed(format!(
                "{} has received data meanwhile; try again",
                self.target.display()
            )));
        }
        if let Some(previous) = &self.previous {
            transaction.move_path(&self.target, previous)?;
            transaction.discard_if_empty(previous.clone());
        }
        transaction.move_path(&self.temporary, &self.target)
    }
}

/// Where the engine or this process unpacks a section.
pub(super) struct Upload {
    /// The mount of the copy container, and its image.
    through: Option<(Value, String)>,
    /// The directory to unpack in, and the name of the section's root there.
    dir: PathBuf,
    root: PathBuf,
}

/// The sending end of an upload.
pub(super) struct UploadInput {
    sender: mpsc::Sender<Vec<u8>>,
    root: PathBuf,
    emptied: BTreeSet<PathBuf>,
}

impl UploadInput {
    /// Call it in a thread, because the sink blocks, even when it is dropped.
    pub fn into_sink(self) -> SectionOutput {
        let UploadInput { sender, root, emptied } = self;
        Box::new(TarSink { tar: tar::Builder::new(ChannelWriter::buffered(sender)), root, emptied })
    }
}

/// Fills empty volumes, and temporary paths beside the targets, in one pass over the archive. Sparse files take another.
pub(super) async fn stage(
    transaction: &mut Transaction<'_>,
    archive: &Arc<Archive>,
    all: &[&DataRestore],
) -> Result<Vec<StagedData>, DeployError> {
    let deployer = transaction.deployer;
    let (mut staged, mut outputs, mut uploads, mut fillers) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    if all.is_empty() {
        return Ok(staged);
    }
    for data in all {
        let (mounted, root) = match &data.target {
            MountSource::Path(target) => {
                let parent = target.parent().unwrap_or(target);
                transaction.create_directory(parent)?;
                let temporary = transaction.temporary_beside(target)?;
                let root = PathBuf::from(temporary.file_name().unwrap_or_default());
                let (previous, replaces_data) = (data.previous.clone(), data.replaces_data);
                staged.push(StagedData { temporary, target: target.clone(), previous, replaces_data });
                (MountSource::Path(parent.to_owned()), root)
            }
            volume => (volume.clone(), PathBuf::from(".")),
        };
        let sparse_files = &archive.sparse_files[data.section];
        let filler = plan_holes(deployer, &data.target, &mounted, &root, sparse_files).await?;
        let upload = Upload::new(deployer, &mounted, root, data.image.as_deref());
        let (input, receiver) = upload.open(filler.as_ref());
        fillers.extend(filler.map(|filler| (data.section, filler)));
        outputs.push((data.section, input));
        uploads.push((data, upload, receiver));
    }
    uploads.shared_sort_by_key(|(data, ..)| data.section);
    let reader = archive.clone();
    let extracted = deployer.in_thread(archive.size(), move |progress| {
        reader.extract(progress, &mut |index| take_section(&mut outputs, index).map(UploadInput::into_sink))
    });
    let uploaded = async {
        for (data, upload, receiver) in uploads {
            deployer.reporter.notice(&format!("restoring {}", data.target));
            upload.run(transaction, &data.target, receiver).await?;
        }
        Ok(())
    };
    // After a failed upload, the thread ends because its channels are closed.
    let (uploaded, extracted): (Result<(), DeployError>, _) = (uploaded.await, extracted.await);
    uploaded.and(extracted.map_err(DeployError::Failed))?;
    if !fillers.is_empty() {
        let reader = archive.clone();
        let filled = deployer.in_thread(archive.size(), move |progress| {
            reader.extract(progress, &mut |index| Some(Box::new(take_section(&mut fillers, index)?)))
        });
        filled.await.map_err(|why| DeployError::Failed(format!("cannot restore a sparse file: {why}")))?;
    }
    Ok(staged)
}

fn take_section<T>(all: &mut Vec<(usize, T)>, index: usize) -> Option<T> {
    all.iter().position(|(section, _)| *section == index).map(|at| all.swap_remove(at).1)
}

/// Returns the filler for the sparse `files` of `target`, which is `root` in `mounted`. Without one, they lose their holes.
pub(super) async fn plan_holes(
    deployer: &Deployer,
    target: &MountSource,
    mounted: &MountSource,
    root: &Path,
    files: &BTreeSet<PathBuf>,
) -> Result<Option<SparseFiller>, DeployError> {
    if files.is_empty() {
        return Ok(None);
    }
    let Some(dir) = local_path(deployer, mounted).await? else {
        let remedy = "restore as root on the engine's machine, or run `fallocate --dig-holes` afterwards";
        deployer.reporter.notice(&format!("the sparse files of {target} are written in full; {remedy}"));
        return Ok(None);
    };
    Ok(Some(SparseFiller { root: dir.join(root).components().collect(), files: files.clone() }))
}

/// The directory of a mount, if this process may write to any file there.
async fn local_path(deployer: &Deployer, source: &MountSource) -> Result<Option<PathBuf>, DeployError> {
    let path = match source {
        MountSource::Path(path) => path.clone(),
        MountSource::Volume(name) => {
            let described = deployer.client.describe(&format!("/volumes/{}", percent_encode(name))).await?;
            let described = described.unwrap_or_default();
            // The engine mounts such a volume only while a container uses it.
            if VolumeSpec::from_engine(&described).is_external() {
                return Ok(None);
            }
            text(&described["Mountpoint"]).into()
        }
    };
    Ok((deployer.host.is_local && rustix::process::geteuid().is_root() && path.is_dir()).then_some(path))
}

/// Deletes the files of a volume, as far as the engine can. The caller must check the result.
///
/// The API has no request for that, but an upload replaces a directory with a file of the same name. For the mount point,
/// the engine deletes everything below it, and then fails to remove the busy directory. So it answers a success with an error.
pub(super) async fn delete_files(
    transaction: &mut Transaction<'_>,
    volume: &MountSource,
    image: &str,
) -> Result<(), DeployError> {
    let client = &transaction.deployer.client;
    let action = format!("empty the {volume}");
    let Upload { dir, root, .. } = Upload::new(transaction.deployer, volume, ".".into(), Some(image));

    let mut tar = tar::Builder::new(Vec::new());
    let packed =
        FileEntry::private_file(0).write(&mut tar, &root, io::empty()).and_then(|()| tar.into_inner());
    let packed = packed.map_err(|cause| DeployError::Failed(format!("cannot {action}: {cause}")))?;
    let (sender, receiver) = mpsc::channel(1);
    sender.try_send(packed).expect("a new channel is open and has room");
    drop(sender);

    let mount = volume.to_engine(&format!("/{MOUNT_POINT}"), false);
    let id = create_copy_container(transaction, image, mount).await?;
    // Not cancelled, because only the answer shows that the engine has stopped deleting.
    match client.upload(&id, &dir.to_string_lossy(), receiver).await {
        Ok(()) => {}
        Err(error) if error.message().is_some() => tracing::debug!(%error, "deleted the files of a volume"),
        Err(error) => return Err(DeployError::from_engine(&action, &error)),
    }
    Ok(client.remove(&id, false).await?)
}

impl Upload {
    /// Plans the upload to `root` in `mounted`. Without an image, this process writes to a directory.
    pub fn new(deployer: &Deployer, mounted: &MountSource, root: PathBuf, image: Option<&str>) -> Upload {
        let mount_point = format!("/{MOUNT_POINT}");
        let through = image.map(|image| (mounted.to_engine(&mount_point, false), image.to_owned()));
        match mounted {
            MountSource::Path(dir) if through.is_none() => Upload { through, dir: dir.clone(), root },
            // Podman misses a mount below the directory.
            _ if deployer.client.product() == EngineProduct::Podman => {
                Upload { through, dir: mount_point.into(), root }
            }
            // Docker ignores the owner of `.`, and refuses a link that points out of the directory.
            _ => Upload {
                through,
                dir: "/".into(),
                root: Path::new(MOUNT_POINT).join(root).components().collect(),
            },
        }
    }

    /// Returns the input for the entries, and the channel for [`Upload::run`]. The files of `filler` get no content.
    pub fn open(&self, filler: Option<&SparseFiller>) -> (UploadInput, mpsc::Receiver<Vec<u8>>) {
        let (sender, receiver) = mpsc::channel(QUEUE_LENGTH);
        let emptied = filler.map(|filler| filler.files.clone()).unwrap_or_default();
        (UploadInput { sender, root: self.root.clone(), emptied }, receiver)
    }

    pub async fn run(
        self,
        transaction: &mut Transaction<'_>,
        target: &MountSource,
        receiver: mpsc::Receiver<Vec<u8>>,
    ) -> Result<(), DeployError> {
        let (deployer, dir) = (transaction.deployer, self.dir.clone());
        let Some((mount, image)) = self.through else {
            let unpacked = deployer.in_thread(0, move |_| {
                let mut tar = tar::Archive::new(ChannelReader::new(receiver));
                tar.unpack(dir).and_then(|()| io::copy(&mut tar.into_inner(), &mut io::sink()))
            });
            return unpacked
                .await
                .map(drop)
                .map_err(|cause| DeployError::from_file("write in", &self.dir, &cause));
        };
        let id = create_copy_container(transaction, &image, mount).await?;
        if deployer.client.product() == EngineProduct::Podman && target.volume_name().is_some() {
            // Podman gives a new volume to the user of the first container that starts on it.
            let run = deployer.interruptible(async { Ok(deployer.client.run_to_exit(&id).await) });
            if let Err(error) = run.await? {
                deployer.reporter.notice(&format!("the root of {target} may get another owner: {error}"));
            }
        }
        // Not cancelled: at a signal the thread ends the stream, and the answer shows that the engine has stopped writing.
        let uploaded = deployer.client.upload(&id, &dir.to_string_lossy(), receiver).await;
        uploaded.map_err(|error| DeployError::from_engine(&format!("restore {target}"), &error))?;
        Ok(deployer.client.remove(&id, false).await?)
    }
}
