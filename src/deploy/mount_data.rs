//! Copies the data of mounts to and from a backup.
//!
//! * The engine reads and writes the files, through a *copy container* with only that mount. Owners are thus kept
//!   without root, and the deployment's own container is not locked.
//! * A copy container is never started, except to read on Podman, whose API loses owners.

use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::archive::{Archive, ArchiveWriter, BUFFER_SIZE, SectionOutput, SectionSummary};
use super::host::has_data;
use super::plan::DataRestore;
use super::spec::{MountSource, object};
use super::transaction::Transaction;
use super::{DeployError, Deployer};
use crate::platform::EngineProduct;

/// The mount point in a copy container, below `/`.
const MOUNT_POINT: &str = "mcpp-copy";

/// The number of buffers between the engine's connection and the archive's thread.
const QUEUE_LENGTH: usize = 16;

/// The messages of tar that leave its archive valid.
const TAR_WARNINGS: [&str; 3] = ["file changed as we read it", "removed before we read it", "socket ignored"];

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

async fn create_copy_container(
    transaction: &mut Transaction<'_>,
    image: &str,
    mount: Value,
) -> Result<String, DeployError> {
    // The engine would create a volume for each that the image declares.
    let described = super::image::describe(&transaction.deployer.client, image).await?.unwrap_or_default();
    let unused: Value =
        object(&described["Config"]["Volumes"]).into_iter().map(|(path, _)| (path, "")).collect();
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

/// Where a section of a new backup comes from.
pub(super) enum SectionInput<'a> {
    /// A mount, and an image for its copy container.
    Mount(&'a MountSource, &'a str),
    /// A directory that this process reads.
    Directory(&'a Path),
}

/// Appends a section to the backup that is being written for `output`.
pub(super) async fn save(
    transaction: &mut Transaction<'_>,
    mut writer: ArchiveWriter,
    input: SectionInput<'_>,
    output: &Path,
) -> Result<(ArchiveWriter, SectionSummary), DeployError> {
    let (deployer, (sender, receiver)) = (transaction.deployer, mpsc::channel(QUEUE_LENGTH));
    let name = match input {
        SectionInput::Mount(source, _) => source.to_string(),
        SectionInput::Directory(path) => path.display().to_string(),
    };
    deployer.reporter.notice(&format!("saving {name}"));
    let written = deployer.in_thread(0, move |progress| {
        let summary = writer.append(ChannelReader::new(receiver), MOUNT_POINT.as_ref(), progress)?;
        io::Result::Ok((writer, summary))
    });
    let read = match input {
        SectionInput::Mount(source, image) => {
            let mount = source.to_engine(&format!("/{MOUNT_POINT}"), true);
            let id = create_copy_container(transaction, image, mount).await?;
            let read = deployer.interruptible(read_mount(deployer, &id, &name, sender)).await;
            deployer.client.remove(&id, false).await?;
            read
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
    match (written.await, read) {
        (Err(cause), _) if cause.raw_os_error().is_some() => {
            Err(DeployError::from_file("write", output, &cause))
        }
        (_, Err(error)) => Err(error),
        (Err(cause), _) => {
            let remedy = "if its files change during the backup, add --pause";
            Err(DeployError::Failed(format!("cannot read {name}: {cause}; {remedy}")))
        }
        (Ok(written), Ok(())) => Ok(written),
    }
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
    if stderr.contains(TAR_WARNINGS[0]) {
        deployer
            .reporter
            .notice(&format!("files in {name} changed during the backup; --pause prevents that"));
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
struct Upload {
    /// The mount of the copy container, and its image.
    through: Option<(Value, String)>,
    /// The directory to unpack in, and the name of the section's root there.
    dir: PathBuf,
    root: PathBuf,
}

/// Fills new volumes, and temporary paths beside the targets, in one pass over the archive.
pub(super) async fn stage(
    transaction: &mut Transaction<'_>,
    archive: &Arc<Archive>,
    all: &[DataRestore],
) -> Result<Vec<StagedData>, DeployError> {
    let (deployer, mount_point) = (transaction.deployer, format!("/{MOUNT_POINT}"));
    let (mut staged, mut outputs, mut uploads) = (Vec::new(), Vec::new(), Vec::new());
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
        let through = data.image.clone().map(|image| (mounted.to_engine(&mount_point, false), image));
        let upload = match mounted {
            MountSource::Path(dir) if through.is_none() => Upload { through, dir, root },
            // Podman misses a mount below the directory.
            _ if deployer.client.product() == EngineProduct::Podman => {
                Upload { through, dir: mount_point.clone().into(), root }
            }
            // Docker ignores the owner of `.`, and refuses a link that points out of the directory.
            _ => Upload {
                through,
                dir: "/".into(),
                root: Path::new(MOUNT_POINT).join(root).components().collect(),
            },
        };
        let (sender, receiver) = mpsc::channel(QUEUE_LENGTH);
        outputs.push((data.section, Some(sender), upload.root.clone()));
        uploads.push((data, upload, receiver));
    }
    uploads.sort_by_key(|(data, ..)| data.section);
    let reader = archive.clone();
    let extracted = deployer.in_thread(archive.size(), move |progress| {
        reader.extract(progress, &mut |index| -> Option<SectionOutput> {
            let (_, sender, root) = outputs.iter_mut().find(|(section, ..)| *section == index)?;
            Some((Box::new(ChannelWriter::buffered(sender.take()?)), root.clone()))
        })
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
    uploaded.and(extracted.map_err(DeployError::Failed)).map(|()| staged)
}

impl Upload {
    async fn run(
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
        // Not cancelled: at a signal the thread ends the stream, and the answer shows that the engine has stopped writing.
        let uploaded = deployer.client.upload(&id, &dir.to_string_lossy(), receiver).await;
        uploaded.map_err(|error| DeployError::from_engine(&format!("restore {target}"), &error))?;
        Ok(deployer.client.remove(&id, false).await?)
    }
}
