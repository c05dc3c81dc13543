//! The availability of a promotion predicts what the rules decide about a grab.

use qiang_engine::availability::Availability;
use qiang_engine::codec::Since;
use qiang_engine::command::{Code, Grab, GrabOptions};
use qiang_engine::keys::RequestKey;
use qiang_engine::routing::shard_of;
use qiang_engine::shard::{Decision, DecisionContext, ShardSet};
use qiang_engine::{Answer, Command, PromotionId};

use super::coverage::Coverage;
use super::steps::KEY_NAMES;
use crate::driver::Driver;
use crate::support::grab;

/// Compares the availability in the read view with the decisions on the grabs of a new buyer.
pub fn check(
    [leader, restarted]: [&Driver; 2],
    id: &PromotionId,
    context: &DecisionContext,
    seen: &mut Coverage,
) {
    let published = &leader.published[id];
    let promotion = published.promotion();
    let pool = |id| leader.published.get(id).map(|pool| pool.view(0));
    let pools: Vec<_> = promotion.terms.pools.iter().map(pool).collect();
    let waiting = published.waiting().unwrap_or(0);
    let shown = Availability::of(&published.view(0), &pools, None, context.now);
    let mut kept = pools.iter().flatten().filter_map(|pool| pool.kept.0.as_ref());
    seen.note_if(kept.any(|kept| kept.promotion_id != *id), "kept_by_another_list");

    let shards = ShardSet::new(leader.replica().shards());
    let read = Command::GetPromotion { promotion_id: id.clone() };
    let read = shards.decide(shard_of(id).shard_index(), &read, context);
    let Ok(Decision::Answer(Answer::Promotion { view, .. })) = read else {
        panic!("{read:?}");
    };
    assert_eq!(view.kept.0, published.kept());
    // A new leader computes the kept units from nothing.
    assert_eq!(restarted.published[id].kept(), published.kept(), "{id}");
    let decide_on_each_channel = |wait| -> Vec<Option<Code>> {
        let decide = |channel| {
            let command = Command::Grab(Grab { channel, ..new_buyers_grab(id, wait) });
            let decided = shards.decide(shard_of(id).shard_index(), &command, context);
            decided.err().map(|rejection| rejection.code)
        };
        promotion.terms.channels.iter().map(decide).collect()
    };
    let [plain, waits] = [false, true].map(decide_on_each_channel);
    let mut all = plain.iter().chain(&waits);
    if all.any(|code| matches!(code, Some(Code::RateLimited { .. }))) {
        return;
    }
    // If a pool shares no channel, a grab may first meet the units that a strict list keeps.
    let is_kept = shown.rejection == Some(Code::ChannelClosed)
        && (promotion.terms.waiting_list).is_some_and(|list| list.strict && waiting > 0);
    assert!(is_kept || plain.contains(&shown.rejection), "{shown:?}: {plain:?}");
    assert_eq!(shown.rejection.is_none(), plain.contains(&None));
    for (channel, decided) in promotion.terms.channels.iter().zip(&plain) {
        let shown = Availability::of(&published.view(0), &pools, Some(channel), context.now);
        assert_eq!(shown.rejection.is_none(), decided.is_none(), "{channel:?}");
    }
    let has_room = (promotion.terms.waiting_list).is_some_and(|list| waiting < list.max);
    assert_eq!(shown.is_list_open, has_room && waits.contains(&None));
    let is_pools_fault = shown.rejection == Some(Code::Stopped) && !promotion.stopped;
    seen.note_if(is_pools_fault, "unavailable_because_of_a_pool");
}

fn new_buyers_grab(id: &PromotionId, wait: bool) -> Grab {
    let key = |name: &str| RequestKey { name: name.to_owned(), value: "unused".to_owned() };
    let keys = KEY_NAMES.map(key).into();
    Grab {
        options: Since(Some(Box::new(GrabOptions { wait, keys, ..GrabOptions::default() }))),
        ..grab("unused", "unused", "192.0.2.200", &[(id.as_str(), 1)])
    }
}
