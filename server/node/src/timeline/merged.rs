//! Merges the counts of all nodes into one timeline. A timeline is divided into intervals of equal
//! length, called steps. Each node chooses its own step length. The merged timeline's step is at
//! least as long as the longest of them.
//!
//! Invariant: the result depends only on the nodes' responses, not on which node merges them. Flow
//! counts come from the node that has read the most flows. Refusal counts are summed over all
//! nodes.

use std::collections::BTreeMap;
use std::ops::Range;

use qiang_engine::promotion::{CloseReason, Promotion};
use qiang_engine::{PromotionId, UnixMs};
use serde::{Deserialize, Serialize};

use super::kind::CountKind;
use super::pooled_stock::{Memberships, PooledStock};
use super::sale::Sale;
use super::series::{Bucket, DAY, HOUR, LAST_SECOND, MINUTE, Second, floor, second_of};
use super::store::TimelineStore;

/// The possible step lengths shorter than a day. Each is a multiple of the previous one, so short
/// steps can be merged into longer ones.
const STEPS: [Second; 10] =
    [1, 5, 10, 30, MINUTE, 5 * MINUTE, 10 * MINUTE, 30 * MINUTE, HOUR, 6 * HOUR];

/// The parameters of a timeline query.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TimelineQuery {
    /// `None` means all promotions together.
    pub(crate) promotion_id: Option<PromotionId>,
    /// `None` means the first second with buyer activity.
    pub(crate) from: Option<UnixMs>,
    /// `None` means the end of the last second with buyer activity.
    pub(crate) to: Option<UnixMs>,
    /// The maximum number of steps, at least 2.
    pub(crate) steps_max: u32,
}

impl TimelineQuery {
    /// Whether a promotion was on sale at some time in the requested range.
    pub(super) fn overlaps_sale_of(&self, promotion: &Promotion) -> bool {
        let closed_at = match promotion.closed {
            Some((CloseReason::Deleted, _)) => return false,
            closed => closed.map(|(_, at)| at),
        };
        let is_before = |end: Option<UnixMs>, start| end.is_some() && end <= start;
        !is_before(closed_at, self.from)
            && !is_before(promotion.terms.ends_at, self.from)
            && !is_before(self.to, promotion.terms.starts_at)
    }

    fn seconds(&self) -> Range<Second> {
        let to = self.to.map(|to| second_of(to.plus_ms(999)));
        self.from.map_or(0, second_of)..to.unwrap_or(LAST_SECOND + 1)
    }

    /// The time range to show. If the query omits `from` or `to`, that bound comes from `active`,
    /// the period with buyer activity.
    fn span(&self, active: Option<&Range<Second>>) -> Option<Range<Second>> {
        let requested = self.seconds();
        let start = if self.from.is_some() { requested.start } else { active?.start };
        let end = if self.to.is_some() { requested.end } else { active?.end };
        (start < end).then_some(start..end)
    }

    /// The shortest step length that covers `span` in at most `steps_max` steps. It is never
    /// shorter than `least`.
    fn step(&self, span: &Range<Second>, least: Second) -> Second {
        let days = (1..=LAST_SECOND / DAY).map(|days| days * DAY);
        let fits = |step: &Second| *step >= least && count_steps(span, *step) <= self.steps_max;
        STEPS.into_iter().chain(days).find(fits).unwrap_or(LAST_SECOND)
    }
}

fn count_steps(span: &Range<Second>, step: Second) -> u32 {
    span.end.div_ceil(step) - span.start / step
}

fn cover(ranges: impl Iterator<Item = Range<Second>>) -> Option<Range<Second>> {
    ranges.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end))
}

/// One node's response to a timeline query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeTimeline {
    /// Whether the node knows any of the requested promotions.
    pub(super) is_known: bool,
    /// The node's progress: the sum of all flow counts, and the index of the last entry read.
    read: (u64, u64),
    /// The range from the first to the last buyer activity within the requested time.
    active: Option<Range<Second>>,
    step: Second,
    counts: BTreeMap<(Second, CountKind), u64>,
    /// The remaining stock at the start of the requested range. `changes` has the change per step.
    remaining: i64,
    changes: BTreeMap<Second, i64>,
    first_granted_at: Option<UnixMs>,
    sold_out_at: Option<UnixMs>,
}

impl NodeTimeline {
    /// Runs a query on `store`. `shown` lists the requested promotions with their current remaining
    /// stock.
    pub(super) fn of(
        store: &TimelineStore,
        timeline_query: &TimelineQuery,
        shown: &[(PromotionId, i64)],
        memberships: &Memberships,
    ) -> Self {
        let empty_sale = Sale::default();
        let sale_of = |id| store.promotions.get(id).unwrap_or(&empty_sale);
        let sale = timeline_query.promotion_id.as_ref().map_or(&store.all, sale_of);

        let requested = timeline_query.seconds();
        let is_wanted =
            |cell: &&Bucket| cell.second < requested.end && cell.kind.is_buyer_activity();
        let cells = sale.since(requested.start).filter(is_wanted);
        let active = cover(cells.clone().map(|cell| cell.second..cell.end()));

        let widest = cells.clone().map(|cell| cell.width.seconds()).max();
        let span = timeline_query.span(active.as_ref());
        let step = span.map_or(1, |span| timeline_query.step(&span, widest.unwrap_or(1)).min(DAY));

        let read = sale.flows.series.cells().iter().map(|cell| cell.count);
        let mut part = NodeTimeline {
            is_known: !shown.is_empty(),
            read: (read.sum(), store.read_index),
            active,
            step,
            ..NodeTimeline::default()
        };

        for cell in cells {
            let key = (floor(cell.second, step), cell.kind);
            *part.counts.entry(key).or_default() += cell.count;
        }

        let mut pooled = PooledStock::new(memberships);
        for (id, shown) in shown {
            let flows = &sale_of(id).flows;
            let cells = flows.series.since(requested.start);

            // Undo the changes since the start of the range to get the stock at that time.
            let remaining =
                flows.remaining(*shown) - cells.clone().map(Bucket::change).sum::<i64>();
            let cells = cells.filter(|cell| cell.second < requested.end);
            let changes = cells.map(|cell| (floor(cell.second, step), cell.change()));

            if pooled.contains(id) {
                pooled.set(id, remaining, changes);
            } else {
                part.add_stock(remaining, changes);
            }

            if timeline_query.promotion_id.is_some() {
                part.first_granted_at = flows.first_granted_at;
                part.sold_out_at = flows.sold_out_at(*shown);
            }
        }

        let (remaining, changes) = pooled.totals();
        part.add_stock(remaining, changes);
        part
    }

    fn add_stock(&mut self, remaining: i64, changes: impl IntoIterator<Item = (Second, i64)>) {
        self.remaining += remaining;
        for (second, change) in changes {
            *self.changes.entry(second).or_default() += change;
        }
    }
}

/// The merged timeline. Every row has one value per step.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct MergedTimeline {
    /// The start of the first step, if there is one.
    pub(crate) from: Option<UnixMs>,
    pub(crate) step_ms: u64,
    /// One row for each kind that occurred.
    pub(crate) counts: BTreeMap<CountKind, Vec<u64>>,
    /// The remaining stock at the end of each step.
    pub(crate) remaining: Vec<u64>,
    pub(crate) first_granted_at: Option<UnixMs>,
    pub(crate) sold_out_at: Option<UnixMs>,
    /// The numbers of the nodes that did not respond.
    pub(crate) missing_nodes: Vec<u64>,
}

impl MergedTimeline {
    pub(super) fn of(timeline_query: &TimelineQuery, mut parts: Vec<NodeTimeline>) -> Self {
        let active = cover(parts.iter().filter_map(|part| part.active.clone()));
        let longest = parts.iter().map(|part| part.step).max().unwrap_or(1);

        // Every node reads the same flows, so take them from the one that has read the most.
        parts.sort_by_key(|part| (part.is_known, part.read));
        let best = parts.pop().unwrap_or_default();
        let mut merged = MergedTimeline {
            step_ms: 1000,
            first_granted_at: best.first_granted_at,
            sold_out_at: best.sold_out_at,
            ..MergedTimeline::default()
        };

        let Some(span) = timeline_query.span(active.as_ref()) else {
            return merged;
        };

        let step = timeline_query.step(&span, longest);
        let start = floor(span.start, step);
        let steps = count_steps(&span, step) as usize;
        let step_index = |second: Second| (second.saturating_sub(start) / step) as usize;
        merged.from = Some(UnixMs(u64::from(start) * 1000));
        merged.step_ms = u64::from(step) * 1000;

        // Each node counts only its own refusals, so add those of the other nodes.
        let refusals = parts
            .iter()
            .flat_map(|part| &part.counts)
            .filter(|((_, kind), _)| matches!(kind, CountKind::Refused(_)));
        for ((second, kind), count) in refusals.chain(&best.counts) {
            let row = merged.counts.entry(*kind).or_insert_with(|| vec![0; steps]);
            if let Some(sum) = row.get_mut(step_index(*second)) {
                *sum += count;
            }
        }

        let mut remaining = best.remaining;
        let mut changes = best.changes.into_iter().peekable();
        for at in 0..steps {
            while let Some((_, change)) = changes.next_if(|(second, _)| step_index(*second) <= at) {
                remaining += change;
            }
            merged.remaining.push(remaining.try_into().unwrap_or(0));
        }
        merged
    }
}
