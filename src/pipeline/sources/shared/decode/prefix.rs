//! Line prefixes added by log tools: a name, a time, or both.
//!
//! | tool | a line |
//! |---|---|
//! | `docker logs -t`, `kubectl logs --timestamps` | `2025-01-27T16:47:30.124550668Z text` |
//! | `docker compose logs` | `name-1  \| text` |
//! | `docker service logs` | `name.1.id@host    \| text` |
//! | `kubectl logs --prefix` | `[pod/name/container] text` |
//! | `stern` | `pod container text` |
//!
//! Colour codes around a name are skipped. If both are present, the time follows the name.
//!
//! A name is accepted if it ends in a replica number or hash, or repeats on the next line and no log format
//! explains it. One or two lines are
//! therefore enough to detect the layout, regardless of earlier lines.

use memchr::memchr;

use crate::base::event::time::{TimeReader, parse_rfc3339};
use crate::base::event::{Level, NO_TIME, Nanos, template_of};
use crate::base::lexer::ansi;
use crate::mcp::desktop::DesktopClient;
use crate::pipeline::grammar::formats;

/// Style of the name in a line prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PrefixNaming {
    /// No names.
    #[default]
    None,
    /// `name-1  | text`
    Compose,
    /// `[pod/name/container] text`
    Kubectl,
    /// `pod container text`
    Stern,
    /// A desktop client's log, which `client_log` reads.
    Client(DesktopClient),
}

/// Layout of the prefix on every line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PrefixLayout {
    /// Style of the name.
    pub naming: PrefixNaming,
    /// Whether a timestamp follows the name.
    pub timed: bool,
}

/// The prefix of one line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LinePrefix<'a> {
    /// Compose: the container. Kubernetes: the pod.
    pub(super) name: &'a [u8],
    /// Kubernetes: the container in the pod.
    pub(super) container: &'a [u8],
    /// [`NO_TIME`] if absent.
    pub(super) time: Nanos,
    /// Offset of the text.
    pub(super) text_start: usize,
}

impl PrefixLayout {
    /// Whether a line starts like a prefix with a name. Only then can the next line confirm that layout.
    pub(super) fn may_be_named(line: &[u8]) -> bool {
        compose(line).or_else(|| kubectl(line)).or_else(|| stern(line)).is_some()
    }

    /// Parses the prefix of a line. Returns `None` if the line does not match this layout.
    pub(super) fn parse<'a>(&self, line: &'a [u8], clock: &mut TimeReader) -> Option<LinePrefix<'a>> {
        let mut prefix = match self.naming {
            PrefixNaming::None | PrefixNaming::Client(_) => {
                LinePrefix { name: b"", container: b"", time: NO_TIME, text_start: 0 }
            }
            PrefixNaming::Compose => compose(line)?,
            PrefixNaming::Kubectl => kubectl(line)?,
            PrefixNaming::Stern => stern(line)?,
        };
        if self.timed {
            let rest = &line[prefix.text_start..];
            let end = memchr(b' ', &rest[..rest.len().min(40)]).unwrap_or(rest.len());
            let time = &rest[..end];
            if !time.first().is_some_and(u8::is_ascii_digit) {
                return None;
            }
            prefix.time = clock.read_utc(time).or_else(|| parse_rfc3339(time))?;
            prefix.text_start = (prefix.text_start + end + 1).min(line.len());
        }
        Some(prefix)
    }

    /// Detects the layout that nearly all of `lines` share, or a desktop client by any of them.
    pub(super) fn sniff(lines: &[&[u8]]) -> PrefixLayout {
        if let Some(client) = lines.iter().find_map(|line| super::client_log::detect(line)) {
            return PrefixLayout { naming: PrefixNaming::Client(client), timed: false };
        }
        let mut clock = TimeReader::default();
        for naming in [PrefixNaming::Kubectl, PrefixNaming::Compose, PrefixNaming::Stern, PrefixNaming::None]
        {
            let untimed = PrefixLayout { naming, timed: false };
            let found: Vec<(&[u8], LinePrefix<'_>)> =
                lines.iter().filter_map(|line| Some((*line, untimed.parse(line, &mut clock)?))).collect();
            if !nearly_all(found.len(), lines.len()) || !is_plausible(naming, &found) {
                continue;
            }
            let digits: Vec<usize> = found
                .iter()
                .filter_map(|(line, prefix)| engine_time_digits(&line[prefix.text_start..]))
                .collect();
            let long = digits.iter().filter(|&&n| n >= 8).count();
            let timed = nearly_all(digits.len(), lines.len()) && long * 2 >= digits.len();
            return PrefixLayout { naming, timed };
        }
        PrefixLayout::default()
    }
}

/// At least 80%, because some tools interleave their own messages.
fn nearly_all(count: usize, total: usize) -> bool {
    count > 0 && count * 10 >= total * 8
}

/// Whether these are names and not the first words of sentences or the first column of a table.
fn is_plausible(naming: PrefixNaming, found: &[(&[u8], LinePrefix<'_>)]) -> bool {
    let repeats = || {
        let same = |two: &[(&[u8], LinePrefix<'_>)]| {
            (two[0].1.name, two[0].1.container) == (two[1].1.name, two[1].1.container)
        };
        // `shop | INFO | text` has a logger's name, which repeats too.
        found.windows(2).any(same) && !found.iter().any(|(line, _)| formats::has_known_format(line))
    };
    match naming {
        PrefixNaming::None | PrefixNaming::Kubectl | PrefixNaming::Client(_) => true,
        PrefixNaming::Compose => {
            // The bars must be aligned, except for Swarm's, and no name may be a level (`INFO | text`).
            let column = found[0].1.text_start;
            let aligned = found.iter().all(|(line, p)| {
                p.text_start == column
                    || p.name.contains(&b'@')
                    || line.contains(&ansi::ESC)
                    || is_prefix_only(line)
            });
            aligned
                && found.iter().all(|(_, p)| Level::parse(p.name).is_none())
                && (found.iter().any(|(_, p)| is_replica(p.name)) || repeats())
        }
        PrefixNaming::Stern => found.iter().any(|(_, p)| is_replica_set_pod(p.name)) || repeats(),
    }
}

/// Whether this is a default Compose or Swarm container name (`web-1`, `web_1`, `web.1.x7k2p@host`) or a name generated
/// by the platform.
fn is_replica(name: &[u8]) -> bool {
    if std::str::from_utf8(name).is_ok_and(|name| template_of(name).is_some()) {
        return true;
    }
    let end = name.rsplit(|b| matches!(b, b'-' | b'_')).next().unwrap_or(name);
    name.contains(&b'@') || end.len() < name.len() && !end.is_empty() && end.iter().all(u8::is_ascii_digit)
}

/// Matches names such as `demo-7d4b9c6f88-x7k2p`.
fn is_replica_set_pod(pod: &[u8]) -> bool {
    let mut ends = pod.rsplitn(3, |b| *b == b'-');
    let (own, set) = (ends.next().unwrap_or_default(), ends.next().unwrap_or_default());
    is_hash(own, 5..=5) && is_hash(set, 8..=10) && ends.next().is_some()
}

fn is_prefix_only(line: &[u8]) -> bool {
    line.ends_with(b"|")
}

/// Returns the number of fractional digits if the text starts with a container engine timestamp (usually UTC).
/// Container engines write nine digits (Kubernetes trims trailing zeros). Application timestamps usually have three,
/// six or seven, and stay in the line.
fn engine_time_digits(text: &[u8]) -> Option<usize> {
    let end = memchr(b' ', &text[..text.len().min(40)]).unwrap_or(text.len());
    let time = &text[..end];
    let zone = if time.ends_with(b"Z") { "Z" } else { "+01:00" };
    let digits = time.len().checked_sub("2025-01-27T16:47:30.".len() + zone.len())?;
    let is_time = (7..=9).contains(&digits) && time[10] == b'T' && parse_rfc3339(time).is_some();
    is_time.then_some(digits)
}

/// Skips colours and other `ESC [` sequences.
fn skip_colours(line: &[u8], mut at: usize) -> usize {
    while line[at..].starts_with(b"\x1b[") {
        at += ansi::sequence_len(&line[at..]);
    }
    at
}

fn is_name_byte(b: u8) -> bool {
    b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b'@')
}

/// Maximum name length in Kubernetes and DNS.
const MAX_NAME_LEN: usize = 253;

fn name_at(line: &[u8], at: usize) -> Option<&[u8]> {
    let rest = &line[at..line.len().min(at + MAX_NAME_LEN + 1)];
    let end = rest.iter().position(|&b| !is_name_byte(b)).unwrap_or(rest.len());
    (rest.first()?.is_ascii_alphanumeric() && end <= MAX_NAME_LEN).then_some(&rest[..end])
}

fn compose(line: &[u8]) -> Option<LinePrefix<'_>> {
    let start = skip_colours(line, 0);
    let name = name_at(line, start)?;
    let mut at = start + name.len();
    while line.get(at) == Some(&b' ') {
        at += 1;
    }
    at = skip_colours(line, at);
    if line.get(at) != Some(&b'|') || at == start + name.len() {
        return None;
    }
    at = skip_colours(line, at + 1);
    match line.get(at) {
        Some(b' ') => at += 1,
        None | Some(b'\r') => {}
        Some(_) => return None,
    }
    Some(LinePrefix { name, container: b"", time: NO_TIME, text_start: at })
}

fn kubectl(line: &[u8]) -> Option<LinePrefix<'_>> {
    let start = skip_colours(line, 0);
    let inside = line[start..].strip_prefix(b"[pod/")?;
    let end = memchr(b']', &inside[..inside.len().min(2 * MAX_NAME_LEN + 2)])?;
    let slash = memchr(b'/', &inside[..end])?;
    let (name, container) = (&inside[..slash], &inside[slash + 1..end]);
    if name.is_empty() || !name.iter().chain(container).all(|&b| is_name_byte(b)) {
        return None;
    }
    let mut at = skip_colours(line, start + 5 + end + 1);
    if line.get(at) == Some(&b' ') {
        at += 1;
    }
    Some(LinePrefix { name, container, time: NO_TIME, text_start: at })
}

fn stern(line: &[u8]) -> Option<LinePrefix<'_>> {
    let mut at = skip_colours(line, 0);
    let name = name_at(line, at)?;
    at = skip_colours(line, at + name.len());
    if !is_pod(name) || line.get(at) != Some(&b' ') {
        return None;
    }
    at = skip_colours(line, at + 1);
    let container = name_at(line, at).filter(|_| formats::parse_time_prefix(&line[at..]).is_none())?;
    at = skip_colours(line, at + container.len());
    if container.iter().any(u8::is_ascii_uppercase) || !matches!(line.get(at), Some(b' ') | None) {
        return None;
    }
    Some(LinePrefix { name, container, time: NO_TIME, text_start: (at + 1).min(line.len()) })
}

/// Whether `text` looks like a Kubernetes name hash (`rand.String`: no vowels, no 0, 1, 3).
fn is_hash(text: &[u8], length: std::ops::RangeInclusive<usize>) -> bool {
    length.contains(&text.len()) && text.iter().all(|b| b"bcdfghjklmnpqrstvwxz2456789".contains(b))
}

/// Whether a name has a pod suffix: a hash (`-x7k2p`) or a stateful set ordinal (`-0`).
fn is_pod(name: &[u8]) -> bool {
    let Some(dash) = memchr::memrchr(b'-', name) else { return false };
    let end = &name[dash + 1..];
    let lower = name.iter().all(|b| !b.is_ascii_uppercase() && !matches!(b, b'_' | b'@'));
    let number = (1..=4).contains(&end.len()) && end.iter().all(u8::is_ascii_digit);
    // `2026-12-22` is a date.
    let named = name.iter().any(u8::is_ascii_lowercase);
    lower && named && (is_hash(end, 5..=5) || number)
}

/// The service of a Swarm task: `web` of `web.1.x7k2p@host`.
pub(crate) fn service_of_task(task: &str) -> Option<&str> {
    task.split_once('@')?.0.rsplitn(3, '.').nth(2)
}

/// The name of the workload that owns a pod: the pod name without its hash or ordinal suffixes.
pub(crate) fn owner_of_pod(pod: &str) -> &str {
    // Kubernetes cuts `NAME-HASH-` so that five random characters make 63.
    if let Some((start, random)) = pod.split_at_checked(58).filter(|(start, _)| !start.ends_with('-'))
        && is_hash(random.as_bytes(), 5..=5)
    {
        return start
            .rsplit_once('-')
            .filter(|(_, hash)| is_hash(hash.as_bytes(), 1..=10))
            .map_or(start, |(owner, _)| owner);
    }
    let Some((rest, end)) = pod.rsplit_once('-') else { return pod };
    if is_hash(end.as_bytes(), 5..=5) {
        return match rest.rsplit_once('-') {
            Some((owner, hash))
                if is_hash(hash.as_bytes(), 8..=10) || crate::base::event::pod::is_scheduled_time(hash) =>
            {
                owner
            }
            _ => rest,
        };
    }
    if !end.is_empty() && end.len() <= 4 && end.bytes().all(|b| b.is_ascii_digit()) {
        return rest;
    }
    pod
}

#[cfg(test)]
mod tests;
