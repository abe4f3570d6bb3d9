//! Dates such as `03/04/2026`, whose order of day and month the text does not state.

use serde::{Deserialize, Serialize};

/// A set of possible orders of a date's parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DateOrders(u8);

impl DateOrders {
    /// No order.
    pub const NONE: DateOrders = DateOrders(0);
    /// `22/11/2026`.
    pub const DAY_FIRST: DateOrders = DateOrders(1);
    /// `11/22/2026`.
    pub const MONTH_FIRST: DateOrders = DateOrders(2);
    /// Spark's `26/11/22`.
    pub const YEAR_FIRST: DateOrders = DateOrders(4);
    /// Every order.
    pub const ANY: DateOrders = DateOrders(7);

    /// The orders in either set.
    pub fn union(self, other: DateOrders) -> DateOrders {
        DateOrders(self.0 | other.0)
    }

    /// The orders in both sets, if there are any.
    pub fn common(self, other: DateOrders) -> Option<DateOrders> {
        (self.0 & other.0 != 0).then_some(DateOrders(self.0 & other.0))
    }

    /// Whether exactly one order remains.
    pub fn is_decided(self) -> bool {
        self.0.is_power_of_two()
    }
}

impl Default for DateOrders {
    fn default() -> DateOrders {
        DateOrders::ANY
    }
}
