//! Reads parts of a file to find its order of day and month, and its zone.

use std::path::Path;

use super::known_paths::KnownPaths;
use super::open_file::SNIFF_BYTES;
use super::text_file::TextFile;
use crate::base::event::log_zone::{LogZone, assumes_local_times};
use crate::base::event::time_resolution::DefaultZone;
use crate::base::event::unix_now;
use crate::base::lexer::date_order::DateOrders;
use crate::pipeline::sources::shared::decode::{rival_zone, sample_dates, sample_zone};

/// Number of evenly spaced parts read after an ambiguous start. They include the end of the file.
const PROBES: u64 = 16;

/// Number of a log's newest files in which a time is searched. The newest is empty after a rotation.
const ZONE_FILES: usize = 3;

/// Returns the orders that the file's dates allow. Read errors are left to the reader, which reports them.
pub(super) fn date_orders(file: Option<&mut TextFile>) -> DateOrders {
    let Some(file) = file else { return DateOrders::ANY };
    let mut text = file.head(SNIFF_BYTES).unwrap_or_default();
    let mut orders = sample_dates(&text, DateOrders::ANY);
    if orders == DateOrders::ANY || !file.is_plain() {
        return orders;
    }
    let last = file.available(0).unwrap_or(0).saturating_sub(SNIFF_BYTES as u64);
    for probe in 0..PROBES {
        if last == 0
            || orders.is_decided()
            || file.read_at(last - last / PROBES * probe, SNIFF_BYTES, &mut text).is_err()
        {
            break;
        }
        let first_line = memchr::memchr(b'\n', &text).unwrap_or(text.len());
        orders = sample_dates(&text[first_line..], orders);
    }
    orders
}

/// Returns the zone that the end of a log shows. `paths` are its files, newest first.
pub(super) fn log_zone(paths: &[&Path], known_paths: &KnownPaths) -> LogZone {
    let Some(local) = rival_zone() else { return LogZone::Unknown };
    for path in paths.iter().take(ZONE_FILES).filter(|path| path.is_file()) {
        let Ok(mut file) = known_paths.open(path) else { continue };
        let zone = zone_at_end(&mut file, local);
        if !zone.is_unknown() {
            return zone;
        }
    }
    LogZone::Unknown
}

fn zone_at_end(file: &mut TextFile, local: DefaultZone) -> LogZone {
    let mut text = file.head(SNIFF_BYTES).unwrap_or_default();
    if text.len() >= SNIFF_BYTES {
        // Only decoding all of it would show the end.
        if !file.is_plain() {
            return LogZone::Neither;
        }
        let last = file.available(0).unwrap_or(0).saturating_sub(SNIFF_BYTES as u64);
        if file.read_at(last, SNIFF_BYTES, &mut text).is_err() {
            return LogZone::Unknown;
        }
    }
    match sample_zone(&text, usize::MAX, file.modified(), local) {
        // A copy has another date, so the file's own may only confirm the assumption.
        LogZone::Utc if assumes_local_times() => sample_zone(&text, usize::MAX, unix_now(), local),
        zone => zone,
    }
}
