//! A step is one request of a run. It refers to orders and promotions by number, and a codec turns
//! it into bytes.

use super::OrderItem;

/// The kinds of request. Measurements are grouped by kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RequestKind {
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
    /// In `opening`, a granted grab of the promotion that opens.
    RushGrant,
    /// In `opening`, any other grab of that promotion.
    RushRefusal,
    /// In `purchase`, one or more reserves.
    Reserve,
    /// In `purchase`, one or more settles.
    Settle,
}

impl RequestKind {
    /// All kinds, in the order of reports.
    pub const ALL: [RequestKind; 10] = [
        RequestKind::Grab,
        RequestKind::Repeat,
        RequestKind::Batch,
        RequestKind::Confirm,
        RequestKind::Cancel,
        RequestKind::Read,
        RequestKind::RushGrant,
        RequestKind::RushRefusal,
        RequestKind::Reserve,
        RequestKind::Settle,
    ];

    /// The kind's name in reports.
    pub fn as_str(self) -> &'static str {
        match self {
            RequestKind::Grab => "grab",
            RequestKind::Repeat => "repeat",
            RequestKind::Batch => "batch",
            RequestKind::Confirm => "confirm",
            RequestKind::Cancel => "cancel",
            RequestKind::Read => "read",
            RequestKind::RushGrant => "rush_grant",
            RequestKind::RushRefusal => "rush_refusal",
            RequestKind::Reserve => "reserve",
            RequestKind::Settle => "settle",
        }
    }
}

/// Consecutive orders of one worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OrderRange {
    /// The first order number.
    pub first: u64,
    /// The number of orders.
    pub count: u32,
    /// The difference between consecutive order numbers.
    pub stride: u64,
}

impl OrderRange {
    /// The number of the `index`-th order.
    pub fn order(self, index: usize) -> u64 {
        self.first + index as u64 * self.stride
    }

    /// All order numbers.
    pub fn numbers(self) -> impl Iterator<Item = u64> {
        (0..self.count as usize).map(move |index| self.order(index))
    }
}

/// One request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoadStep {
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
    /// Reserves orders, as a shop does at a checkout.
    Reserve {
        /// The orders.
        orders: OrderRange,
    },
    /// Reports the payments of reserved orders.
    Settle {
        /// The orders.
        orders: OrderRange,
        /// How often these payments were reported before.
        retries: u8,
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
        item: OrderItem,
        /// Whether the cancel is sent before the order's grab.
        ahead: bool,
    },
    /// Reads a promotion, or its availability if the workload imitates the client libraries.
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

impl LoadStep {
    /// The request kind.
    pub fn kind(&self) -> RequestKind {
        match self {
            LoadStep::Grab { .. } => RequestKind::Grab,
            LoadStep::Repeat { .. } => RequestKind::Repeat,
            LoadStep::Batch { .. } => RequestKind::Batch,
            LoadStep::Reserve { .. } => RequestKind::Reserve,
            LoadStep::Settle { .. } => RequestKind::Settle,
            LoadStep::Confirm { .. } => RequestKind::Confirm,
            LoadStep::Cancel { .. } => RequestKind::Cancel,
            LoadStep::ReadPromotion { .. } | LoadStep::ReadOrder { .. } => RequestKind::Read,
        }
    }

    /// The number of results in the response: one per order for a batch, otherwise one.
    pub fn responses(&self) -> usize {
        match self {
            LoadStep::Batch { count, .. } => *count as usize,
            LoadStep::Reserve { orders } | LoadStep::Settle { orders, .. } => orders.count as usize,
            _ => 1,
        }
    }

    /// The number of the step's `index`-th order. `None` if the step concerns no order.
    pub fn order(&self, index: usize) -> Option<u64> {
        match self {
            LoadStep::Batch { first, stride, .. } => Some(first + index as u64 * stride),
            LoadStep::Reserve { orders } | LoadStep::Settle { orders, .. } => {
                Some(orders.order(index))
            }
            LoadStep::Grab { order }
            | LoadStep::Repeat { order }
            | LoadStep::Confirm { order, .. }
            | LoadStep::Cancel { order, .. }
            | LoadStep::ReadOrder { order, .. } => Some(*order),
            LoadStep::ReadPromotion { .. } => None,
        }
    }
}
