//! The differences that the audit can find. Each names the order or promotion, and what the client
//! and the server report about it.

use std::fmt;

/// Maximum number of differences kept with their details. Further ones are only counted.
const KEPT_MAX: usize = 20;

/// A disagreement between the server's flows, its counters and its responses to the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Difference {
    /// An acknowledged grant has no flow.
    #[error("order {0} was granted to the client, but has no grant flow: a lost grant")]
    Lost(String),
    /// An order has two grants.
    #[error("order {order} is granted a second time by flow {cursor}: a double grant")]
    GrantedTwice {
        /// The order id.
        order: String,
        /// The cursor of the second grant.
        cursor: String,
    },
    /// A promotion granted more units than it had.
    #[error("promotion {promotion} has {remaining} units after flow {cursor}: an oversell")]
    Oversold {
        /// The promotion id.
        promotion: String,
        /// The remaining units according to the flows. Always negative.
        remaining: i64,
        /// The cursor of the flow that oversold.
        cursor: String,
    },
    /// A counter differs from the value computed from the flows.
    #[error("promotion {promotion}: {counter} is {reported}, but its flows add up to {replayed}")]
    CounterMismatch {
        /// The promotion id.
        promotion: String,
        /// The counter's name.
        counter: &'static str,
        /// The value that the server reports.
        reported: i64,
        /// The value computed by replaying the flows.
        replayed: i64,
    },
    /// A flow grants an order although every attempt was refused.
    #[error("order {0} was refused to the client, but a flow grants it")]
    RefusedButGranted(String),
    /// A flow refers to an order that the client never sent.
    #[error("order {order} was never sent, but flow {cursor} refers to it")]
    NeverSent {
        /// The order id.
        order: String,
        /// The flow's cursor.
        cursor: String,
    },
    /// The granted items differ from the requested items.
    #[error("order {order} requested {requested}, but flow {cursor} grants {granted}")]
    WrongItems {
        /// The order id.
        order: String,
        /// The requested items.
        requested: String,
        /// The granted items.
        granted: String,
        /// The flow's cursor.
        cursor: String,
    },
    /// The server granted an order, and a later response denied it.
    #[error("order {0} was granted to the client and then denied")]
    Contradicted(String),
    /// A response showed an order in a state that it had already left.
    #[error("a response showed order {0} without its acknowledged confirm or cancel: a stale read")]
    StaleRead(String),
    /// A counter differs from the units that the server acknowledged.
    #[error(
        "promotion {promotion}: {counter} is {reported}, but the responses allow {least} to {most}"
    )]
    NotAsAcknowledged {
        /// The promotion id.
        promotion: String,
        /// The counter's name.
        counter: &'static str,
        /// The value that the server reports.
        reported: i64,
        /// The acknowledged units.
        least: i64,
        /// The acknowledged units, plus those with an unknown outcome.
        most: i64,
    },
    /// The order that a peer stores does not match the responses.
    #[error("order {order} is stored as {stored}, but the responses were: {responses}")]
    WrongRecord {
        /// The order id.
        order: String,
        /// A description of the stored order.
        stored: String,
        /// The results of the grab, the confirm and the cancel.
        responses: String,
    },
    /// The stock that a peer stores is negative or does not match its orders.
    #[error("promotion {promotion} has {reported} units, and its stored orders leave {expected}")]
    WrongStock {
        /// The promotion id.
        promotion: String,
        /// The stored stock.
        reported: i64,
        /// The initial stock minus the units of all orders that are not returned.
        expected: i64,
    },
    /// An acknowledged cancel did not happen.
    #[error("the cancel of order {0} was acknowledged, but no flow returns it")]
    CancelLost(String),
    /// An acknowledged confirm did not happen.
    #[error("the confirm of order {0} was acknowledged, but no flow confirms it")]
    ConfirmLost(String),
    /// An order was returned without a cancel request, and did not expire.
    #[error(
        "order {order} is returned by flow {cursor} ({reason}), but the client did not cancel it"
    )]
    UnrequestedReturn {
        /// The order id.
        order: String,
        /// The flow's cursor.
        cursor: String,
        /// The reason in the flow.
        reason: String,
    },
    /// An order was confirmed without a confirm request.
    #[error("order {order} is confirmed by flow {cursor}, but the client did not confirm it")]
    UnrequestedConfirm {
        /// The order id.
        order: String,
        /// The flow's cursor.
        cursor: String,
    },
    /// A flow is not valid in the order's current state.
    #[error("order {order} is {verb} by flow {cursor}, but its previous state was: {state}")]
    InvalidTransition {
        /// The order id.
        order: String,
        /// The flow's action, such as "confirmed".
        verb: &'static str,
        /// The order's state before the flow.
        state: &'static str,
        /// The flow's cursor.
        cursor: String,
    },
    /// The shards disagree about an order.
    #[error("the shards do not agree about order {order}: {reported}")]
    ShardsDisagree {
        /// The order id.
        order: String,
        /// The order's state on each shard.
        reported: String,
    },
    /// A flow refers to a promotion that has not been created.
    #[error("flow {cursor} refers to promotion {promotion} before its creation")]
    UnknownPromotion {
        /// The promotion id.
        promotion: String,
        /// The flow's cursor.
        cursor: String,
    },
}

/// The first differences found, and the total count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Differences {
    kept: Vec<Difference>,
    count: u64,
}

impl Differences {
    /// Records a difference.
    pub fn push(&mut self, difference: Difference) {
        self.count += 1;
        if self.kept.len() < KEPT_MAX {
            self.kept.push(difference);
        }
    }

    /// The total number of differences.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The first differences, with their details.
    pub fn first(&self) -> &[Difference] {
        &self.kept
    }
}

impl fmt::Display for Differences {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = if self.count == 1 { "difference" } else { "differences" };
        write!(f, "the audit found {} {what}:", self.count)?;
        for difference in &self.kept {
            write!(f, "\n  {difference}")?;
        }
        let more = self.count - self.kept.len() as u64;
        if more > 0 {
            write!(f, "\n  and {more} more")?;
        }
        Ok(())
    }
}
