//! Reads parts of a file to find its order of day and month.

use super::open_file::SNIFF_BYTES;
use super::text_file::TextFile;
use crate::base::lexer::date_order::DateOrders;
use crate::pipeline::sources::shared::decode::sample_dates;

/// Number of evenly spaced parts read after an ambiguous start. They include the end of the file.
const PROBES: u64 = 16;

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
