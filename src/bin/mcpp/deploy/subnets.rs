//! Chooses the subnets to try for a new network, before the engine chooses one.
//!
//! * Docker accepts a given subnet even if the machine routes it to a LAN, a VPN or another engine. Either that network
//!   or the containers are then unreachable. An engine's own choice avoids the machine's routes.
//! * Podman always chooses, because its networks have no route until a container starts, so Docker's could take the same.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::host::Host;
use mcpp::containers::EngineProduct;

/// The subnets that the platform tries for its network.
const SUBNETS: [&str; 4] = ["172.30.0.0/24", "172.31.0.0/24", "172.28.0.0/24", "172.29.0.0/24"];

/// A route with a shorter prefix is the default route, or one of the halves with which a VPN overrides it.
const MIN_PREFIX: u8 = 2;

/// The platform's subnets that are known to be unused on the engine's machine.
pub(super) fn candidates(host: &Host, product: EngineProduct) -> Vec<&'static str> {
    if !host.is_local || product == EngineProduct::Podman {
        return Vec::new();
    }
    std::fs::read_to_string("/proc/net/route").map(|table| unrouted(&table)).unwrap_or_default()
}

fn unrouted(table: &str) -> Vec<&'static str> {
    let routes = table.lines().filter_map(parse_route).filter(|route| route.prefix_len() >= MIN_PREFIX);
    let is_free =
        |subnet: Ipv4Net| !routes.clone().any(|route| route.contains(&subnet) || subnet.contains(&route));
    SUBNETS.into_iter().filter(|subnet| subnet.parse().is_ok_and(is_free)).collect()
}

/// Reads the columns `Destination` and `Mask`, which have an address's bytes as one native number.
fn parse_route(line: &str) -> Option<Ipv4Net> {
    let address = |column| {
        let number = u32::from_str_radix(line.split_whitespace().nth(column)?, 16).ok()?;
        Some(Ipv4Addr::from(number.to_ne_bytes()))
    };
    Ipv4Net::with_netmask(address(1)?, address(7)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subnet_that_overlaps_a_route_is_skipped() {
        let line = |route: &str| {
            let route: Ipv4Net = route.parse().unwrap();
            let [to, mask] =
                [route.addr(), route.netmask()].map(|address| u32::from_ne_bytes(address.octets()));
            format!("eth0\t{to:08X}\t00000000\t0001\t0\t0\t0\t{mask:08X}\t0\t0\t0\n")
        };
        for (routes, skipped) in [
            ("0.0.0.0/0 128.0.0.0/1 172.17.0.0/16 172.30.1.0/24", 0),
            ("172.30.0.0/24", 1),
            ("172.30.0.0/16 172.31.0.2/32", 2),
            ("172.16.0.0/12", 4),
        ] {
            let table = "Iface\tDestination\n".to_owned() + &String::from_iter(routes.split(' ').map(line));
            assert_eq!(unrouted(&table), SUBNETS[skipped..], "{routes}");
        }
    }
}
