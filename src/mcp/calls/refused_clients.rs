//! Finds the clients that a server refuses by its own log, because it does not know the name by which they call it.
//!
//! A probe from this machine uses another name, and so cannot see that. If it is refused, it tries `localhost` at once.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::LazyLock;

use regex::Regex;

use super::merge::Merge;
use crate::base::event::{Event, Nanos};
use crate::base::text::human::failure_reason;

/// Further clients are not followed.
const MAX_CLIENTS: usize = 64;

/// Fewer warnings at a shared address may be those of `mcpp doctor`, which tests the server's name.
const MIN_SHARED_WARNINGS: u64 = 5;

/// The warnings of the SDKs and web frameworks. The group is the header's value.
static REFUSED_HEADER: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?i)\b(?:invalid|disallowed) (?:http_)?(?:host|origin)(?: header)?:? '?([^\s']+)")
        .expect("the pattern is valid")
});

/// Requests that were refused in a row.
#[derive(Clone, Copy, Debug, Default)]
pub struct Refusals {
    /// Their number.
    pub count: u64,
    /// The time of the first.
    pub first: Nanos,
    /// The time of the last.
    pub last: Nanos,
    /// Whether the client has got another answer before them.
    follows_answer: bool,
}

impl Refusals {
    fn at(time: Nanos) -> Refusals {
        Refusals { count: 1, first: time, last: time, follows_answer: false }
    }
}

impl Merge for Refusals {
    fn merge(&mut self, later: Refusals) {
        if later.follows_answer || self.count == 0 {
            *self = Refusals { follows_answer: self.follows_answer || later.follows_answer, ..later };
        } else if later.count > 0 {
            self.count += later.count;
            self.last = later.last;
        }
    }
}

/// The refusals in one log. Its parts must merge in their order.
#[derive(Clone, Debug, Default)]
pub struct RefusedClients {
    /// The requests in its access log, by the client's address if that is known.
    clients: BTreeMap<Option<Ipv4Addr>, Refusals>,
    /// The server's warnings.
    warnings: Refusals,
    /// The words of the latest.
    pub words: String,
}

impl RefusedClients {
    /// Adds a line of an access log. `head` is its text before the request.
    pub(super) fn add_request(&mut self, head: &[u8], status: u16, time: Nanos) {
        let mut words =
            head.split(|byte| !byte.is_ascii_digit() && *byte != b'.').filter(|word| word.len() > 6);
        let address = words.find_map(|word| str::from_utf8(word).ok()?.parse().ok());
        let answer = Refusals { follows_answer: true, ..Refusals::default() };
        self.add_client(address, if status == 421 { Refusals::at(time) } else { answer });
    }

    /// Adds a warning or an error.
    pub(super) fn add_warning(&mut self, event: &Event<'_>, time: Nanos) {
        let message = String::from_utf8_lossy(event.batch.text.stored(event.row().message));
        let Some(found) = REFUSED_HEADER.captures(&message) else { return };
        // Probes and scanners use an address.
        let is_address = found[1].starts_with('[') || !found[1].contains(char::is_alphabetic);
        if !is_address {
            self.warnings.merge(Refusals::at(time));
            self.words = failure_reason::of_record(event);
        }
    }

    fn add_client(&mut self, address: Option<Ipv4Addr>, later: Refusals) {
        let was_refused = self.clients.get(&address).is_some_and(|known| known.count > 0);
        if was_refused && later.follows_answer && address.is_some_and(|address| !is_shared(address)) {
            self.warnings = Refusals::default();
        }

        if self.clients.len() >= MAX_CLIENTS && later.count > 0 {
            self.clients.retain(|_, refusals| refusals.count > 0);
        }
        if self.clients.len() < MAX_CLIENTS || self.clients.contains_key(&address) {
            self.clients.entry(address).or_default().merge(later);
        }
    }

    /// The requests of the clients that are still refused. The warnings stand for those that the requests do not
    /// tell apart.
    pub fn current(&self) -> Refusals {
        let mut refused = self.clients.values().filter(|refusals| refusals.count > 0).copied();
        let is_about_origin = || self.words.to_ascii_lowercase().contains(" origin");
        match refused.next() {
            Some(first) => refused.fold(first, |all, next| Refusals {
                count: all.count + next.count,
                first: all.first.min(next.first),
                last: all.last.max(next.last),
                ..all
            }),
            None if self.clients.is_empty()
                || is_about_origin()
                || self.warnings.count >= MIN_SHARED_WARNINGS =>
            {
                self.warnings
            }
            None => Refusals::default(),
        }
    }

    /// Forgets the clients that have not been refused since `time`.
    pub(super) fn expire(&mut self, time: Nanos) {
        self.clients.retain(|_, refusals| refusals.count == 0 || refusals.last >= time);
        if self.warnings.last < time {
            self.warnings = Refusals::default();
            self.words.clear();
        }
    }
}

/// Whether all clients of a published port or a proxy, and the probes, have this address: a network's gateway or loopback.
fn is_shared(address: Ipv4Addr) -> bool {
    address.octets()[3] == 1
}

impl Merge for RefusedClients {
    fn merge(&mut self, later: RefusedClients) {
        later.clients.into_iter().for_each(|(address, refusals)| self.add_client(address, refusals));
        self.warnings.merge(later.warnings);
        if !later.words.is_empty() {
            self.words = later.words;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_at_the_gateways_address_ends_no_warnings() {
        for (address, expected) in [("172.20.0.1", 6), ("127.0.0.1", 6), ("172.20.0.3", 0)] {
            let mut all = RefusedClients::default();
            for time in 0..6 {
                all.warnings.merge(Refusals::at(time));
                all.add_request(address.as_bytes(), 421, time);
            }
            all.add_request(address.as_bytes(), 404, 6);
            assert_eq!(all.current().count, expected, "{address}");
        }
    }

    #[test]
    fn only_a_clients_own_answer_ends_its_refusals_wherever_the_log_is_cut() {
        let (chat, probe) = ("INFO:     172.20.0.3:50302 - \"", "[08/Jan/2027:12:00:00.125] 172.20.0.1 \"");
        let requests = [(chat, 421), (probe, 421), (probe, 400), (chat, 421), (probe, 200), (chat, 200)];
        for (length, expected) in [(2, 2), (3, 1), (5, 2), (6, 0)] {
            for cut in 0..length {
                let mut parts = [RefusedClients::default(), RefusedClients::default()];
                for (at, (head, status)) in requests[..length].iter().enumerate() {
                    parts[usize::from(at >= cut)].add_request(head.as_bytes(), *status, at as Nanos);
                }
                let [mut all, later] = parts;
                all.merge(later);
                assert_eq!(all.current().count, expected, "{length}, cut at {cut}");
            }
        }
    }
}
