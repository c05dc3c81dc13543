//! The availability of a promotion predicts what the rules decide about a grab.

use qiang_engine::availability::{Cause, Conditions, Sources};
use qiang_engine::command::{Code, Grab};
use qiang_engine::keys::RequestKey;
use qiang_engine::routing::shard_of;
use qiang_engine::shard::{Decision, DecisionContext, ShardSet};
use qiang_engine::{Answer, Command, PromotionId, protocol};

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
    let conditions = Conditions {
        now: context.now,
        is_default_rate_zero: context.default_rate.is_some_and(|rate| rate.attempts == 0),
        is_unavailable: false,
    };
    let on_channel =
        |channel| Sources::on_channel(&published.view(0), &pools, channel).availability(conditions);
    let shown = on_channel(None);
    let rejection = shown.cause.and_then(Cause::rejection);
    let mut kept = pools.iter().flatten().filter_map(|pool| pool.kept.as_ref());
    seen.note_if(kept.any(|kept| kept.promotion_id != *id), "kept_by_another_list");

    let shards = ShardSet::new(leader.replica().shards());
    let read = Command::GetPromotion { promotion_id: id.clone() };
    let read = shards.decide(shard_of(id).shard_index(), &read, context);
    let Ok(Decision::Answer(Answer::Promotion { view, .. })) = read else {
        panic!("{read:?}");
    };
    assert_eq!(view.kept, published.kept());
    let read_availability = Sources::of(&view).map(|sources| sources.availability(conditions));
    let has_pools = !pools.is_empty();
    let is_complete = !has_pools || context.protocol_version >= protocol::POOL_DETAILS;
    assert_eq!(read_availability, is_complete.then_some(shown));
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
    if shown.cause == Some(Cause::ZeroRate) {
        let mut all = plain.iter().chain(&waits);
        assert!(all.all(Option::is_some) && !shown.is_list_open, "{plain:?} {waits:?}");
    }
    let mut all = plain.iter().chain(&waits);
    if all.any(|code| matches!(code, Some(Code::RateLimited { .. }))) {
        return;
    }
    // If a pool shares no channel, a grab may first meet the units that a strict list keeps.
    let is_kept = rejection == Some(Code::ChannelClosed)
        && (promotion.terms.waiting_list).is_some_and(|list| list.strict && waiting > 0);
    assert!(is_kept || plain.contains(&rejection), "{shown:?}: {plain:?}");
    assert_eq!(rejection.is_none(), plain.contains(&None));
    for (channel, decided) in promotion.terms.channels.iter().zip(&plain) {
        assert_eq!(on_channel(Some(channel)).cause.is_none(), decided.is_none(), "{channel:?}");
    }
    let has_room = (promotion.terms.waiting_list).is_some_and(|list| waiting < list.max);
    assert_eq!(shown.is_list_open, has_room && waits.contains(&None));
    let is_pools_fault = rejection == Some(Code::Stopped) && !promotion.stopped;
    seen.note_if(is_pools_fault, "unavailable_because_of_a_pool");
}

fn new_buyers_grab(id: &PromotionId, wait: bool) -> Grab {
    let key = |name: &str| RequestKey { name: name.to_owned(), value: "unused".to_owned() };
    let keys = KEY_NAMES.map(key).into();
    Grab { wait, keys, ..grab("unused", "unused", "192.0.2.200", &[(id.as_str(), 1)]) }
}
