//! Container engine addresses, in the syntax of `DOCKER_HOST` and `--host`.

use std::fmt;
use std::path::{Path, PathBuf};

/// Default port for plain TCP.
const PLAIN_PORT: u16 = 2375;

/// Default port for TLS.
const TLS_PORT: u16 = 2376;

/// The address of a container engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// A unix socket.
    Unix(PathBuf),
    /// Plain TCP.
    Tcp {
        /// Host name or IP address; IPv6 without brackets.
        host: String,
        /// Port.
        port: u16,
    },
    /// TCP with TLS.
    Tls {
        /// Host name or IP address; must match the certificate.
        host: String,
        /// Port.
        port: u16,
        /// Certificates.
        files: TlsFiles,
    },
    /// Docker's client on another machine, through the user's `ssh`.
    Ssh(SshAddress),
}

/// `ssh://[USER@]HOST[:PORT][/SOCKET]`. The user's configuration of `ssh` supplies the omitted parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SshAddress {
    /// The login name.
    pub user: Option<String>,
    /// Host name, alias or IP address; IPv6 without brackets.
    pub host: String,
    /// The port of the SSH server.
    pub port: Option<u16>,
    /// The path of the engine's socket on that machine.
    pub socket: Option<String>,
}

impl SshAddress {
    /// No error quotes the text, which may have a password.
    fn parse(text: &str) -> Result<SshAddress, String> {
        let invalid = || "invalid SSH address: use ssh://[USER@]HOST[:PORT][/SOCKET]".to_owned();
        let url = url::Url::parse(text).map_err(|_| invalid())?;
        if url.password().is_some() {
            return Err("an SSH address takes no password: use a key".to_owned());
        }

        // A ProxyCommand passes the names to a shell.
        let is_name = |name: &str| {
            !name.starts_with('-') && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-:@+".contains(c))
        };
        let user = url.username().replace("%40", "@");
        let host = url.host_str().ok_or_else(invalid)?.trim_matches(['[', ']']);
        if !is_name(&user) || !is_name(host) || url.query().is_some() || url.fragment().is_some() {
            return Err(invalid());
        }

        Ok(SshAddress {
            user: Some(user).filter(|user| !user.is_empty()),
            host: host.to_owned(),
            port: url.port(),
            socket: Some(url.path().to_owned()).filter(|path| path.len() > 1),
        })
    }
}

impl fmt::Display for SshAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.as_ref().map(|user| format!("{user}@")).unwrap_or_default();
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        let port = self.port.map(|port| format!(":{port}")).unwrap_or_default();
        write!(f, "ssh://{user}{host}{port}{}", self.socket.as_deref().unwrap_or_default())
    }
}

/// Paths of PEM certificate files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// CA for the engine's certificate; `None` uses the system trust store.
    pub ca: Option<PathBuf>,
    /// Client certificate and key, if the engine requires them.
    pub client: Option<(PathBuf, PathBuf)>,
}

impl TlsFiles {
    /// Uses whichever of `ca.pem`, `cert.pem` and `key.pem` exist in a directory.
    pub fn from_dir(dir: &Path) -> TlsFiles {
        let existing = |name: &str| Some(dir.join(name)).filter(|path| path.exists());
        TlsFiles { ca: existing("ca.pem"), client: existing("cert.pem").zip(existing("key.pem")) }
    }
}

impl Address {
    /// Whether the engine is on this machine.
    pub fn is_local(&self) -> bool {
        match self {
            Address::Unix(_) => true,
            // A local port often leads to a virtual machine.
            Address::Ssh(_) => false,
            Address::Tcp { host, .. } | Address::Tls { host, .. } => {
                host.parse::<std::net::IpAddr>().map_or(host == "localhost", |ip| ip.is_loopback())
            }
        }
    }

    /// Parses `unix:///path`, `/path`, `tcp://host:port`, `host:port`, `http://…`, `https://…` or `ssh://…`. If `tls` is set, a
    /// TCP address uses TLS. The error is a user-facing message.
    pub fn parse(text: &str, tls: Option<TlsFiles>) -> Result<Address, String> {
        let text = text.trim();
        if text.starts_with('/') {
            return Ok(Address::Unix(PathBuf::from(text)));
        }
        let (scheme, rest) = text.split_once("://").unwrap_or(("tcp", text));
        match scheme {
            "unix" if rest.starts_with('/') => Ok(Address::Unix(PathBuf::from(rest))),
            "unix" => Err(format!(
                "'{text}' is not a unix socket address: use unix:///run/docker.sock, with three slashes"
            )),
            "tcp" | "http" => match tls {
                Some(files) => to_tls(text, rest, files),
                None => {
                    let (host, port) = host_and_port(text, rest, PLAIN_PORT)?;
                    Ok(Address::Tcp { host, port })
                }
            },
            "https" => to_tls(text, rest, tls.unwrap_or_default()),
            "ssh" => SshAddress::parse(text).map(Address::Ssh),
            "npipe" => Err(format!("'{text}' is a Windows named pipe, which mcpp does not support")),
            _ => Err(format!(
                "'{text}' is not a container engine address: use unix:///path, tcp://host:port, https://host:port or ssh://user@host"
            )),
        }
    }
}

fn to_tls(text: &str, rest: &str, files: TlsFiles) -> Result<Address, String> {
    let (host, port) = host_and_port(text, rest, TLS_PORT)?;
    Ok(Address::Tls { host, port, files })
}

fn host_and_port(text: &str, rest: &str, default: u16) -> Result<(String, u16), String> {
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let invalid = |what: &str| format!("'{text}' is not a container engine address: {what}");
    if rest.contains('/') {
        return Err(invalid("it has a path after the port"));
    }
    let (host, port) = if let Some(inside) = rest.strip_prefix('[') {
        let (host, port) = inside.split_once(']').ok_or_else(|| invalid("`]` is missing"))?;
        (host, port.strip_prefix(':'))
    } else {
        match rest.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (rest, None),
        }
    };
    let port = match port {
        None => default,
        Some(port) => port.parse().map_err(|_| invalid("the port must be a number up to 65535"))?,
    };
    // `tcp://:2375` means localhost.
    let host = if host.is_empty() { "localhost" } else { host };
    if host.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(invalid("it contains whitespace"));
    }
    Ok((host.to_owned(), port))
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, host, port) = match self {
            Address::Unix(path) => return write!(f, "unix://{}", path.display()),
            Address::Ssh(address) => return address.fmt(f),
            Address::Tcp { host, port } => ("tcp", host, port),
            Address::Tls { host, port, .. } => ("https", host, port),
        };
        if host.contains(':') {
            write!(f, "{scheme}://[{host}]:{port}")
        } else {
            write!(f, "{scheme}://{host}:{port}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_docker_address_syntax() {
        for (text, tls, shown) in [
            ("unix:///var/run/docker.sock", false, "unix:///var/run/docker.sock"),
            ("/run/x.sock", false, "unix:///run/x.sock"),
            ("tcp://10.0.0.1:2375", false, "tcp://10.0.0.1:2375"),
            ("tcp://10.0.0.1", false, "tcp://10.0.0.1:2375"),
            ("tcp://engine", true, "https://engine:2376"),
            ("https://engine/", false, "https://engine:2376"),
            ("tcp://[::1]:99", false, "tcp://[::1]:99"),
            ("ssh://My_Box/", true, "ssh://My_Box"),
            ("ssh://me@corp@[::1]:2222/run/x.sock", false, "ssh://me@corp@[::1]:2222/run/x.sock"),
            (":2375", false, "tcp://localhost:2375"),
            ("engine:1234", false, "tcp://engine:1234"),
        ] {
            let address = Address::parse(text, tls.then(TlsFiles::default)).unwrap();
            assert_eq!(address.to_string(), shown, "{text}");
        }
    }

    #[test]
    fn invalid_address_reports_the_reason() {
        for (text, part) in [
            ("ssh://me:secret@host", "use a key"),
            ("ssh://-oProxyCommand", "[USER@]HOST"),
            ("ssh://a$b@host", "[USER@]HOST"),
            ("ssh://", "[USER@]HOST"),
            ("npipe:////./pipe/x", "Windows"),
            ("unix://var/run", "three slashes"),
            ("tcp://a:99999", "port"),
            ("tcp://a:1/b", "path"),
            ("tcp://[::1", "`]`"),
            ("tcp://a b:1", "whitespace"),
            ("ftp://x", "unix:///path"),
        ] {
            let error = Address::parse(text, None).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
