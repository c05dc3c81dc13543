//! Metrics of the busiest promotions.
//!
//! Invariant: each metric includes at most fifty promotions, however many exist.

use std::fmt;

use qiang_engine::promotion::{CloseReason, Counters};

use super::page::Page;
use crate::service::Service;
use crate::timeline::Timeline;

/// The most promotions whose kept units are shown. These need not be busy: a sale whose units are
/// all kept may have no grabs.
const KEEPING_MAX: usize = 50;

pub(super) fn encode(service: &Service, timeline: &Timeline, page: &mut Page<'_>) -> fmt::Result {
    let busiest = timeline.busiest();
    let promotions: Vec<_> = busiest
        .iter()
        .filter_map(|(id, _)| service.read_view().view(id))
        .filter(|view| !matches!(view.promotion.closed, Some((CloseReason::Deleted, _))))
        .collect();

    let labels = || promotions.iter().map(|view| [("promotion", view.promotion.id.as_str())]);
    let units = |read: fn(&Counters) -> u64| {
        labels().zip(promotions.iter().map(move |view| read(&view.promotion.counters)))
    };

    let help = "Units still available";
    page.gauges("promotion_remaining", help, units(|counters| counters.remaining))?;
    let help = "Units reserved and not yet paid";
    page.gauges("promotion_held", help, units(|counters| counters.held))?;
    let help = "Units that are paid";
    page.gauges("promotion_confirmed", help, units(|counters| counters.confirmed))?;
    let help = "Total units granted (reserved)";
    page.counters("promotion_granted", help, units(|counters| counters.granted))?;
    let help = "Total units returned (released)";
    page.counters("promotion_returned", help, units(|counters| counters.returned))?;

    let waiting = labels()
        .zip(&promotions)
        .filter_map(|(labels, view)| Some((labels, u64::from(view.waiting?))));
    page.gauges("promotion_waiting", "Orders on the waiting list", waiting)?;

    let kept: Vec<_> = service.read_view().kept_units().take(KEEPING_MAX).collect();
    let kept = kept.iter().map(|(id, units)| ([("promotion", id.as_str())], *units));
    let help = "Remaining units that are kept for waiting orders, so that no grab can take them";
    page.gauges("promotion_kept", help, kept)?;

    let refusals = busiest.iter().flat_map(|(id, refusals)| {
        refusals.iter().map(move |(reason, grabs)| {
            ([("promotion", id.as_str()), ("reason", reason.as_str())], *grabs)
        })
    });
    let help = "Grabs that this node has refused, by reason";
    page.counters("promotion_refusals", help, refusals)
}
