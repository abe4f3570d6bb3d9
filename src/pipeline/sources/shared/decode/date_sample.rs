//! Finds the order of day and month in a sample of a log, so that its first lines are read like its later ones.

use crate::base::lexer::date_order::DateOrders;
use crate::base::lexer::timestamp::{self, LineTime};

/// Number of leading bytes of a line in which a timestamp may start.
const HEADER_BYTES: usize = 120;

/// Number of lines after which a log counts as having no such dates.
const SEARCH_LINES: usize = 100;

/// Narrows `orders` to those that the first timestamp of each line allows.
pub fn sample_dates(text: &[u8], mut orders: DateOrders) -> DateOrders {
    for (number, line) in text.split(|b| *b == b'\n').enumerate() {
        if orders.is_decided() || orders == DateOrders::ANY && number == SEARCH_LINES {
            break;
        }
        let mut numbers = (0..line.len().min(HEADER_BYTES))
            .filter(|&at| line[at].is_ascii_digit() && (at == 0 || !line[at - 1].is_ascii_digit()));
        if let Some(LineTime::Unordered(date, _)) =
            numbers.find_map(|at| Some(timestamp::parse_at(line, at)?.time))
        {
            orders = orders.common(date.orders()).unwrap_or(orders);
        }
    }
    orders
}
