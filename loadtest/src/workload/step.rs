//! A step is one request of a run. It refers to orders and promotions by number, and a codec turns
//! it into bytes.

use super::Item;

/// The kinds of request. Measurements are grouped by kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A grab sent for the first time.
    Grab,
    /// A retry of a grab, with the same order id.
    Repeat,
    /// Many grabs in one request.
    Batch,
    /// Confirms an order's payment.
    Confirm,
    /// Cancels an order.
    Cancel,
    /// Reads a promotion or an order.
    Read,
}

impl Kind {
    /// All kinds, in the order of reports.
    pub const ALL: [Kind; 6] = [
        Kind::Grab,
        Kind::Repeat,
        Kind::Batch,
        Kind::Confirm,
        Kind::Cancel,
        Kind::Read,
    ];

    /// The kind's name in reports.
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Grab => "grab",
            Kind::Repeat => "repeat",
            Kind::Batch => "batch",
            Kind::Confirm => "confirm",
            Kind::Cancel => "cancel",
            Kind::Read => "read",
        }
    }
}

/// One request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Sends an order's grab for the first time.
    Grab {
        /// The order number.
        order: u64,
    },
    /// Retries an order's grab.
    Repeat {
        /// The order number.
        order: u64,
    },
    /// Sends independent grabs for several orders.
    Batch {
        /// The first order number.
        first: u64,
        /// The number of orders.
        count: u32,
        /// The difference between consecutive order numbers.
        stride: u64,
    },
    /// Confirms an order.
    Confirm {
        /// The order number.
        order: u64,
        /// One of the order's promotions.
        promotion: u32,
    },
    /// Cancels an order.
    Cancel {
        /// The order number.
        order: u64,
        /// The order's item.
        item: Item,
        /// Whether the cancel is sent before the order's grab.
        ahead: bool,
    },
    /// Reads a promotion.
    ReadPromotion {
        /// The promotion number.
        promotion: u32,
    },
    /// Reads a granted order.
    ReadOrder {
        /// The order number.
        order: u64,
        /// One of the order's promotions.
        promotion: u32,
    },
}

impl Step {
    /// The request kind.
    pub fn kind(&self) -> Kind {
        match self {
            Step::Grab { .. } => Kind::Grab,
            Step::Repeat { .. } => Kind::Repeat,
            Step::Batch { .. } => Kind::Batch,
            Step::Confirm { .. } => Kind::Confirm,
            Step::Cancel { .. } => Kind::Cancel,
            Step::ReadPromotion { .. } | Step::ReadOrder { .. } => Kind::Read,
        }
    }

    /// The number of results in the response: one per grab for a batch, otherwise one.
    pub fn answers(&self) -> usize {
        match self {
            Step::Batch { count, .. } => *count as usize,
            _ => 1,
        }
    }

    /// The number of the step's `index`-th order. `None` if the step concerns no order.
    pub fn order(&self, index: usize) -> Option<u64> {
        match self {
            Step::Batch { first, stride, .. } => Some(first + index as u64 * stride),
            Step::Grab { order }
            | Step::Repeat { order }
            | Step::Confirm { order, .. }
            | Step::Cancel { order, .. }
            | Step::ReadOrder { order, .. } => Some(*order),
            Step::ReadPromotion { .. } => None,
        }
    }
}
