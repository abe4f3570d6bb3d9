//! IP addresses as logs write them.

use core::net::{IpAddr, SocketAddr};

/// Parses an address with or without a port or a zone. An IPv4 address in IPv6's notation becomes IPv4.
pub fn parse(text: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(text.trim_ascii()).ok()?;
    let text = text
        .strip_prefix('[')
        .and_then(|rest| rest.split_once(']'))
        .filter(|(address, port)| address.contains(':') && (port.is_empty() || port.starts_with(':')))
        .map_or(text, |(address, _)| address);
    let bare = text
        .split_once('%')
        .filter(|(address, _)| address.contains(':'))
        .map_or(text, |(address, _)| address);
    let address: IpAddr =
        bare.parse().or_else(|_| text.parse().map(|socket: SocketAddr| socket.ip())).ok()?;
    Some(address.to_canonical())
}
