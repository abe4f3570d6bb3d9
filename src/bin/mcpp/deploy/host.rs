//! The machine of the container engine: its home directory, its paths and its free ports.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

/// The engine's machine, as far as this process can see it.
#[derive(Clone, Debug, Default)]
pub struct Host {
    /// The home directory on the engine's machine.
    pub home: PathBuf,
    /// This process's home directory.
    pub own_home: PathBuf,
    /// Whether this process sees that machine's files and ports.
    pub is_local: bool,
}

/// Paths that belong to the system or to all users, with everything below them.
const SYSTEM_TREES: [&str; 8] = ["/dev", "/proc", "/sys", "/run", "/var/run", "/usr", "/lib", "/boot"];

/// Paths that are shared by many programs.
const SHARED_PATHS: [&str; 9] = [
    "/tmp",
    "/var/tmp",
    "/var/log",
    "/var/lib",
    "/etc",
    "/etc/localtime",
    "/etc/hosts",
    "/etc/passwd",
    "/etc/ssl/certs",
];

impl Host {
    /// Reads `HOME`, and `HOST_HOME`, by which the platform names the engine's home from inside a container.
    pub fn current(is_local: bool) -> Result<Host, String> {
        let read = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let own_home = read("HOME").ok_or("HOME is not set to an absolute path; set it")?;
        let home = read("HOST_HOME").unwrap_or_else(|| own_home.clone());
        Ok(Host { is_local: is_local && (home == own_home || home.is_dir()), home, own_home })
    }

    /// The directories that the platform mounts in every deployment of a template, with their paths inside.
    pub(super) fn shared_mounts(&self) -> [(PathBuf, &'static str); 2] {
        [(self.home.join("mcp-data"), "/data"), (self.logs_dir(), "/logs")]
    }

    /// The directories of one deployment from a bare image, with their paths inside. No shared mount contains them.
    pub(super) fn own_mounts(&self, name: &str) -> [(PathBuf, &'static str); 2] {
        let own = self.deployments_dir().join(name);
        [(own.join("data"), "/data"), (own.join("logs"), "/logs")]
    }

    fn deployments_dir(&self) -> PathBuf {
        self.home.join(".mcp/deployments")
    }

    pub(super) fn logs_dir(&self) -> PathBuf {
        self.home.join(".mcp/logs")
    }

    /// Whether a path is one of [`Host::shared_mounts`] or [`Host::own_mounts`], or below one. Such a directory is created if it is missing.
    pub(super) fn is_managed(&self, path: &Path) -> bool {
        path.starts_with(self.deployments_dir())
            || self.shared_mounts().iter().any(|(dir, _)| path.starts_with(dir))
    }

    /// Whether a path holds more than a deployment's data, so that it is neither backed up nor replaced.
    pub(super) fn is_system_path(&self, path: &Path) -> bool {
        SYSTEM_TREES.iter().any(|tree| path.starts_with(tree))
            || SHARED_PATHS.iter().any(|shared| Path::new(shared).starts_with(path))
            || self.home.starts_with(path)
            || self.pending_dir().starts_with(path)
    }

    pub(super) fn pending_dir(&self) -> PathBuf {
        self.own_home.join(".mcp/pending")
    }

    /// The default directory for backups.
    pub(super) fn backups_dir(&self) -> PathBuf {
        self.own_home.join(".mcp/backups")
    }

    /// An unused name in that directory.
    pub fn new_backup_path(&self) -> PathBuf {
        let time = chrono::Local::now().format("%Y%m%d-%H%M%S");
        self.backups_dir().join(format!("backup-{time}-{}.tar.gz", super::random_suffix()))
    }

    /// Expands `~`, and resolves `..` and a relative path.
    pub(super) fn to_absolute(&self, path: &str) -> PathBuf {
        let path =
            Path::new(path).strip_prefix("~").map_or_else(|_| path.into(), |rest| self.home.join(rest));
        let mut absolute = PathBuf::new();
        for part in std::path::absolute(&path).unwrap_or(path).components() {
            match part {
                std::path::Component::ParentDir => drop(absolute.pop()),
                part => absolute.push(part),
            }
        }
        absolute
    }

    /// Whether a process listens on a TCP port. An empty address stands for all.
    pub(super) fn is_listening(&self, address: &str, port: u16) -> bool {
        self.is_local && bind(address, port).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    }

    /// A free TCP port, or 0 if the engine has to choose.
    pub(super) fn free_port(&self, address: &str) -> u16 {
        let bound = self.is_local.then(|| bind(address, 0).ok()?.local_addr().ok()).flatten();
        bound.map_or(0, |address| address.port())
    }
}

/// Whether a path is a file, or a directory that is not known to be empty.
pub(super) fn has_data(path: &Path) -> bool {
    std::fs::read_dir(path).map_or_else(|_| path.exists(), |mut entries| entries.next().is_some())
}

fn bind(address: &str, port: u16) -> std::io::Result<TcpListener> {
    TcpListener::bind((address.parse().unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), port))
}
