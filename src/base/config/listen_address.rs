//! The address of a listener, as every setting and flag writes it.
//!
//! * A port alone means loopback, and `:PORT` every interface.
//! * In a container, a port alone is refused, because a published port would lead nowhere. `127.0.0.1:PORT` is accepted
//!   there, for the other containers of a pod and for host networking. So are the listeners' defaults, which name that address.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::ops::Range;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::Diags;
use crate::base::self_container;

/// A listen address as it was written: `8000`, `:8000`, `10.0.0.5:8000`, `[::1]:8000` or `NAME:8000`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline, description = "", extend("type" = ["string", "integer"]))]
pub struct ListenAddress(String);

/// Why nothing can listen on an address.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListenError {
    /// It has none of the forms.
    #[error("`{0}` is not a valid listen address")]
    Invalid(String),
    /// Its host name does not resolve.
    #[error("cannot resolve the host of the listen address `{0}`")]
    UnknownHost(String),
    /// It is a port alone, and this process is in a container.
    #[error("a port alone means loopback, which nothing outside this container reaches")]
    PortInContainer(u16),
}

impl ListenError {
    fn remedy(&self) -> String {
        match self {
            ListenError::Invalid(_) | ListenError::UnknownHost(_) => {
                "write 8000 for loopback, :8000 for every interface, or an address such as 10.0.0.5:8000"
                    .to_owned()
            }
            ListenError::PortInContainer(port) => format!(
                "write :{port} or 0.0.0.0:{port} for every interface, or 127.0.0.1:{port} for clients in the same pod or \
                 with host networking"
            ),
        }
    }
}

impl ListenAddress {
    /// Parses the value of a flag. An error includes its remedy.
    pub fn parse_flag(text: &str) -> Result<SocketAddr, String> {
        ListenAddress::from(text).to_bound().map_err(|error| format!("{error}; {}", error.remedy()))
    }

    /// Returns the address to bind, or reports an error at `range`.
    pub fn check(&self, range: Range<usize>, diags: &mut Diags) -> Option<SocketAddr> {
        self.to_bound()
            .map_err(|error| diags.error(range, error.to_string(), "this", Some(error.remedy())))
            .ok()
    }

    fn to_bound(&self) -> Result<SocketAddr, ListenError> {
        match self.0.trim().parse() {
            Ok(port) if self_container::is_contained() => Err(ListenError::PortInContainer(port)),
            _ => self.resolve(),
        }
    }

    /// The address that the text stands for, wherever this process runs. A host name is looked up.
    pub fn resolve(&self) -> Result<SocketAddr, ListenError> {
        let text = self.0.trim();
        if let Ok(address) = text.parse() {
            return Ok(address);
        }

        let invalid = || ListenError::Invalid(self.0.clone());
        let (host, port) = text.rsplit_once(':').unwrap_or(("localhost", text));
        let port: u16 = port.parse().map_err(|_| invalid())?;
        match host {
            "" => Ok((Ipv4Addr::UNSPECIFIED, port).into()),
            "localhost" => Ok((Ipv4Addr::LOCALHOST, port).into()),
            _ if host.contains([':', '/', '[', ' ']) => Err(invalid()),
            name => {
                // Prefer IPv4: clients that use the name try both families, and literal addresses are mostly IPv4.
                let found = (name, port).to_socket_addrs().into_iter().flatten();
                found.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| ListenError::UnknownHost(self.0.clone()))
            }
        }
    }
}

impl From<&str> for ListenAddress {
    fn from(text: &str) -> ListenAddress {
        ListenAddress(text.to_owned())
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Accepts any value, so that [`ListenAddress::check`] reports a wrong one at its place.
impl<'de> Deserialize<'de> for ListenAddress {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<ListenAddress, D::Error> {
        Ok(ListenAddress(match Value::deserialize(from)? {
            Value::String(text) => text,
            number => number.to_string(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_named_address_leaves_loopback() {
        for (text, expected) in [
            ("8000", "127.0.0.1:8000"),
            (" 8000 ", "127.0.0.1:8000"),
            ("localhost:8000", "127.0.0.1:8000"),
            ("[::1]:8000", "[::1]:8000"),
            (":8000", "0.0.0.0:8000"),
            ("0.0.0.0:8000", "0.0.0.0:8000"),
            ("[::]:8000", "[::]:8000"),
        ] {
            assert_eq!(ListenAddress::from(text).resolve().unwrap().to_string(), expected, "{text}");
        }
    }

    #[test]
    fn other_text_is_invalid() {
        for text in ["", ":", "-1", "localhost", "127.0.0.1", "70000", ":x", "a:70000", "::1", "http://a:1"] {
            assert_eq!(ListenAddress::from(text).resolve(), Err(ListenError::Invalid(text.to_owned())));
        }
    }
}
