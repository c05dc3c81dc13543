//! The flows that consumers see for a stored record.
//!
//! Invariant: every grant appears as a flow of the type `granted`, however it was stored. If the
//! order spans several shards, a `sealed` flow follows.

use smallvec::SmallVec;

use super::{FlowRecord, Grant, GrantKind, OrderReplaced};
use crate::ids::TryId;
use crate::model::money::Posting;
use crate::model::order::legacy::TwoPhaseCommit;
use crate::routing::murmur_hash_64a;

/// Pairs each of a shard's records with the posting that follows it. A posting is not a separate
/// flow or event.
pub fn with_postings(
    records: Vec<FlowRecord>,
) -> impl Iterator<Item = (FlowRecord, Option<Box<Posting>>)> {
    let mut records = records.into_iter().peekable();
    std::iter::from_fn(move || {
        let record = records.next()?;
        match records.next_if(|next| matches!(next, FlowRecord::Posted(_))) {
            Some(FlowRecord::Posted(posting)) => Some((record, Some(Box::new(posting)))),
            _ => Some((record, None)),
        }
    })
}

impl FlowRecord {
    /// The flows that consumers see for this record. In most cases that is the record itself.
    pub fn into_flows(mut self) -> SmallVec<FlowRecord, 1> {
        let lines = shown_lines(&self);
        let commit = self.grant().and_then(|grant| shown_commit(&grant));
        let (fields, sealed) = commit.unzip();
        if let Some(fields) = fields
            && let Some(cart) = self.cart_mut()
        {
            cart.legacy = Some(Box::new(fields));
        }

        let first = match self {
            FlowRecord::GrantedTogether(granted) => FlowRecord::Granted(granted),
            record => record,
        };
        let mut flows: SmallVec<_, 1> = SmallVec::from([first]);
        flows.extend(sealed);
        flows.extend(lines);
        flows
    }
}

/// Consumers take the prices of a `granted` flow from its promotions, but a late payment has older
/// prices. So an order that is held again gets one more flow: an exchange that moves no units, and
/// lists the lines. A consumer that knows nothing of `replace` then has the right prices too.
fn shown_lines(record: &FlowRecord) -> Option<FlowRecord> {
    let FlowRecord::OrderReplaced(replaced) = record else {
        return None;
    };
    replaced.holds_again().then(|| {
        FlowRecord::OrderReplaced(Box::new(OrderReplaced {
            before: Some(replaced.after.clone()),
            after: replaced.after.clone(),
            ..**replaced
        }))
    })
}

/// Flows show the grant of a multi-shard order as a two-phase commit. Returns its fields and its
/// `sealed` flow. Consumers may group sub-orders by attempt id. So the id must be unique to the
/// order, and equal on all its shards.
fn shown_commit(grant: &Grant<'_>) -> Option<(TwoPhaseCommit, FlowRecord)> {
    let cart = match grant.kind {
        GrantKind::Immediate | GrantKind::Served(_) | GrantKind::Again => grant.cart?,
        GrantKind::Tentative | GrantKind::Waiting(_) => return None,
    };

    let fields = TwoPhaseCommit {
        try_id: TryId(murmur_hash_64a(grant.order_id.as_bytes(), grant.at.0)),
        ..cart.legacy_fields(grant.at)
    };

    let sealed = FlowRecord::Sealed {
        order_id: grant.order_id.clone(),
        lines: grant.lines[..].into(),
        pay_by: grant.pay_by(),
        pay_by_before: grant.pay_by(),
        items: grant.cart_lines().cloned().unwrap_or_default(),
        at: grant.at,
    };
    Some((fields, sealed))
}
