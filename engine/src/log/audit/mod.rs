//! The audit trail: which token changed a promotion or an order, with the old and the new values.
//!
//! The leader describes each accepted [audited command](crate::command::AuditedCommand) in
//! `change`. The description is stored in a `mark`, in the same log entry as the command's records.
//! Every replica appends the description to its trail when the entry is committed. The trail is
//! saved in snapshots, so it outlives the log's retention, and a query never reads the log.
//!
//! Invariants: the trail is a function of the committed log, and no decision depends on it. It
//! never holds a buyer's pin or IP address.

// The trail is replicated state. Searching the log would read gigabytes of grabs, and a local index
// would differ between nodes and be missing in backups. It has no age limit, because one wrong
// clock would then empty it.

mod change;
mod list;
mod mark;
mod order;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use change::{
    AuditedChange, AuditedPromotion, CallOffProgress, PromotionAction, PromotionValues,
};
pub use list::{AuditEntry, Direction, EntryList, EntryResult, merge};
pub(crate) use mark::{AuditMark, MarkContent};
pub use order::{AuditedItem, AuditedOrder, AuditedWaitingOrder};

use crate::codec::DecodeError;
use crate::ids::{ShardIndex, UnixMs};
use crate::log::sites::{SiteMode, SiteSwitch};
use crate::model::promotion::Terms;

/// The size limits of the trail's three lists, in encoded bytes. Each list drops its own oldest
/// audit records, so that many routine changes of orders cannot push out a refund or a price
/// change. All three lists must fit into the header of a snapshot.
const PROMOTIONS_BYTES_MAX: usize = 16 << 20;
const REFUNDS_BYTES_MAX: usize = 16 << 20;
const OTHER_ORDERS_BYTES_MAX: usize = 4 << 20;

/// The newest audited changes of promotions and orders. Cloning is cheap.
///
/// The order of the fields is the stored format (see [`crate::codec`]).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditTrail {
    last_seq: u64,
    /// Changes of promotions, and switches between one and both data centres.
    promotions: EntryList<AuditedChange>,
    /// Releases of paid units, transfers to another buyer, moves to the front of a waiting list,
    /// and erasures.
    refunds: EntryList<AuditedChange>,
    other_orders: EntryList<AuditedChange>,
}

impl AuditTrail {
    /// The sequence number of the newest audit record, or 0 if there is none.
    pub fn last_seq(&self) -> u64 {
        self.last_seq
    }

    /// `NewestFirst` yields the audit records up to and including `seq`. `OldestFirst` yields the
    /// records after `seq`.
    pub fn entries(
        &self,
        seq: u64,
        direction: Direction,
    ) -> impl Iterator<Item = EntryResult<AuditedChange>> {
        let is_first = move |a: &AuditEntry<_>, b: &AuditEntry<_>| {
            (a.seq < b.seq) == (direction == Direction::OldestFirst)
        };
        let [promotions, refunds, other_orders] =
            [&self.promotions, &self.refunds, &self.other_orders]
                .map(|list| list.entries(seq, direction));
        merge(promotions, merge(refunds, other_orders, is_first), is_first)
    }

    /// Appends the audited changes of a committed change set, given its marks.
    pub(crate) fn append(&mut self, marks: Vec<(ShardIndex, AuditMark)>) {
        let mut call_offs: Vec<(UnixMs, Option<String>, CallOffProgress)> = Vec::new();
        for (_, mark) in marks {
            match mark.content.into_change() {
                // A call-off may release millions of orders, so they are summed per log entry.
                Some(AuditedChange::CallOff(step)) => {
                    let same = call_offs.iter_mut().find(|(_, by, sum)| {
                        *by == mark.by && sum.promotion_id == step.promotion_id
                    });
                    match same {
                        Some((_, _, sum)) => sum.add(&step),
                        None => call_offs.push((mark.at, mark.by, step)),
                    }
                }

                Some(change) => self.push(mark.at, mark.by, change),
                None => {}
            }
        }

        for (at, by, sum) in call_offs {
            self.push(at, by, AuditedChange::CallOff(sum));
        }
    }

    /// Appends a committed switch away from the mode `before`, if a data centre starts or stops
    /// being alone. An attempt to rejoin that fails leaves no audit record.
    pub(crate) fn append_switch(&mut self, before: &SiteMode, switch: &SiteSwitch) {
        let (lone, is_alone) = match (before.lone_site(), switch.mode.lone_site()) {
            (Some(lone), None) if switch.mode == SiteMode::Both => (lone, false),
            (before, Some(lone)) if before != Some(lone) => (lone, true),
            _ => return,
        };

        let change = AuditedChange::Sites { dc: lone.dc.clone(), is_alone };
        self.push(switch.at, switch.by.clone(), change);
    }

    /// Calls `edit` with the old and the new terms of every audited change of a promotion.
    pub(crate) fn edit_terms(&mut self, edit: impl Fn(&mut Arc<Terms>)) -> Result<(), DecodeError> {
        let mut edited = EntryList::default();
        for entry in self.promotions.entries(0, Direction::OldestFirst) {
            let mut entry = entry?;
            if let AuditedChange::Promotion(change) = &mut entry.change {
                let values = change.before.iter_mut().chain([&mut change.after]);
                values.filter_map(|values| values.terms.as_mut()).for_each(&edit);
            }
            edited.push(&entry, usize::MAX);
        }

        self.promotions = edited;
        Ok(())
    }

    fn push(&mut self, at: UnixMs, by: Option<String>, change: AuditedChange) {
        let (list, bytes_max) = match &change {
            AuditedChange::Promotion(_)
            | AuditedChange::CallOff(_)
            | AuditedChange::Sites { .. } => (&mut self.promotions, PROMOTIONS_BYTES_MAX),
            AuditedChange::Order(order) if order.releases_paid_units() || order.is_handed_over => {
                (&mut self.refunds, REFUNDS_BYTES_MAX)
            }
            AuditedChange::Erasure { .. } | AuditedChange::Exchange { .. } => {
                (&mut self.refunds, REFUNDS_BYTES_MAX)
            }
            AuditedChange::Waiting(order) if order.is_moved => {
                (&mut self.refunds, REFUNDS_BYTES_MAX)
            }
            AuditedChange::Order(_) | AuditedChange::Waiting(_) | AuditedChange::Booking(_) => {
                (&mut self.other_orders, OTHER_ORDERS_BYTES_MAX)
            }
        };

        self.last_seq += 1;
        let entry = AuditEntry { seq: self.last_seq, at, by, change };
        list.push(&entry, bytes_max);
    }
}
