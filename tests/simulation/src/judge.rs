//! The main invariants. Some are checked on the running nodes after every fault. The rest are
//! checked at the end, for every node and every order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::order::{DECIDED_WHOLE, Order, OrderState};
use qiang_engine::record::Granted;
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::shard::Shard;
use qiang_engine::{OrderId, PromotionId, Record, ShardId};
use qiang_raft::{Flow, FlowError, FlowQuery};
use tokio::time::{Instant, sleep};

use crate::backup::{self, Saved};
use crate::buyers::{Asked, Book, Told, order_id};
use crate::hours;
use crate::machine::Process;
use crate::partners;
use crate::readers::{self, BEGINNING, Run};
use crate::shop;
use crate::story::Stage;

/// The pause before another backup, if orders were purged since the last one.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The timeout for those retries. By then, all short expiries and retention periods have passed.
const HELD_BY_ALL_WITHIN: Duration = Duration::from_mins(2);

/// Checks the invariants that must hold at all times.
#[derive(Default)]
pub struct Judge {
    /// The first digest seen for each shard and log index, and the node that reported it.
    digests: BTreeMap<(String, u64), (u64, u64)>,
}

impl Judge {
    /// Checks that at most one node per group has a lease, that replicas at the same index have the
    /// same digest, that counters balance, and that only a node with a full disk has stopped a
    /// group.
    ///
    /// openraft orders leaders by term and node id, so one term can have two leaders. Only one of
    /// them may have a lease.
    pub fn look(&mut self, stage: &Stage) {
        let mut deciding: BTreeMap<String, (u64, qiang_raft::GroupStatus)> = BTreeMap::new();
        for (id, process) in stage.processes() {
            for group in process.node.group_statuses() {
                if let Some(why) = &group.stopped
                    && !stage.is_full(id)
                {
                    stage.trace.violate(format_args!(
                        "node {id} stopped group {}: {why}",
                        group.group
                    ));
                }
                // The meta group never relies on its lease alone, so its leadership is transferred
                // without a pause. Two nodes may briefly both act as its leader, and the log
                // accepts only one's entries.
                let by_lease = group.group != "meta";
                if by_lease && group.leads && group.deciding && group.has_quorum {
                    let known = deciding.get(&group.group);
                    if let Some((other, theirs)) = known {
                        stage.trace.violate(format_args!(
                            "nodes {other} and {id} decide for group {} at the same time, both with a lease: {theirs:?} and {group:?}",
                            group.group
                        ));
                    }
                    deciding.insert(group.group.clone(), (id, group.clone()));
                }
                if let Some((index, digest)) = group.digest {
                    let known = self
                        .digests
                        .entry((group.group.clone(), index))
                        .or_insert((digest, id));
                    if known.0 != digest {
                        stage.trace.violate(format_args!(
                            "shard {} differs at index {index} between nodes {} and {id}",
                            group.group, known.1
                        ));
                    }
                }
            }
            process.node.read_view().for_each(|promotion| {
                let counters = &promotion.counters;
                let given = counters.remaining + counters.held + counters.confirmed;
                if i128::from(given) != i128::from(counters.original) + i128::from(counters.added) {
                    stage.trace.violate(format_args!(
                        "node {id}: {} is out of balance: {counters:?}",
                        promotion.id
                    ));
                }
            });
        }
    }
}

/// Checks the final state against everything that the workloads observed.
pub async fn judge_all(stage: &Arc<Stage>) {
    let shards = match judged_shards(stage).await {
        Ok(shards) => shards,
        Err(why) => return stage.trace.violate(why),
    };
    judge_orders(stage, &shards, stage.book().into_keys());
    let added = |id: &PromotionId| {
        let promotion = shards[usize::from(shard_of(id).0)].promotion(id)?;
        Some(promotion.counters.added)
    };
    if let Err(why) = shop::judge(stage, added) {
        stage.trace.violate(why);
    }
    if let Err(why) = partners::judge(stage, &shards) {
        stage.trace.violate(why);
    }
    if let Err(why) = hours::judge(stage, &shards) {
        stage.trace.violate(why);
    }
    judge_offers(stage, &shards, "in the end");
}

/// Checks these orders in `shards` against the buyers' observations.
pub fn judge_orders(stage: &Stage, shards: &[Shard], orders: impl IntoIterator<Item = String>) {
    for order in orders {
        let told = stage.told(&order);
        if let Err(why) = judge_order(stage, shards, &order, &told) {
            let trace = &stage.trace;
            trace.violate(format_args!("order {order} {why}; {told:?}"));
        }
    }
}

/// Checks that nothing is oversold and that every unit is accounted for.
pub fn judge_offers(stage: &Stage, shards: &[Shard], place: &str) {
    for offer in &stage.offers {
        if let Err(why) = judge_offer(shards, &offer.id, offer.quantity) {
            let trace = &stage.trace;
            trace.violate(format_args!("{} {place}: {why}", offer.id));
        }
    }
}

/// Returns the shards from a backup. First checks that every node has the same state, and that
/// replaying the flows gives that state wherever all flows are known.
async fn judged_shards(stage: &Arc<Stage>) -> Result<Vec<Shard>, String> {
    let members = stage.members();
    let mut saved = backup::of_settled(stage).await?;
    // Time keeps passing, so orders may have been purged since the backup.
    let until = Instant::now() + HELD_BY_ALL_WITHIN;
    while !is_held_by_all(&members, &saved)? {
        if Instant::now() >= until {
            return Err("the nodes are never all where a backup ends".to_owned());
        }
        sleep(AGAIN_AFTER).await;
        saved = backup::of_settled(stage).await?;
    }
    let Saved { shards, end } = saved;
    let mut known = Vec::new();
    for number in 0..SHARDS {
        let (id, process) = &members[usize::from(number) % members.len()];
        let kept = kept_flows(*id, process, number).await?;
        let mut flows = readers::judge(&stage.read(), number, &kept)?;
        match &mut flows {
            // Ignore flows after the backup, such as further purges.
            Some(flows) => flows.retain(|flow| flow.index <= end),
            None if stage.may_lack_flows() => stage
                .trace
                .note(format_args!("the beginning of shard {number} is gone")),
            None => return Err(format!("the beginning of shard {number} is gone")),
        }
        known.push(flows);
    }
    judge_flows(stage, &known, &shards)?;
    Ok(shards)
}

/// Whether every node has exactly the backup's state. Returns an error if a node is at the backup's
/// index with a different state.
fn is_held_by_all(members: &[(u64, Process)], saved: &Saved) -> Result<bool, String> {
    for (id, process) in members {
        let statuses = process.node.group_statuses();
        for (status, shard) in statuses.iter().zip(&saved.shards) {
            match status.digest.filter(|_| status.hosted) {
                Some((index, _)) if index > saved.end => return Ok(false),
                // This node has not applied the latest timed changes yet.
                Some((index, digest)) if index < saved.end && digest != shard.digest() => {
                    return Ok(false);
                }
                Some((index, digest)) if digest != shard.digest() => {
                    return Err(format!(
                        "shard {}: node {id} at {index} differs from the backup",
                        status.group
                    ));
                }
                _ => {}
            }
        }
    }
    Ok(true)
}

/// Reads all retained flows of a shard through one node, which may fetch them from others.
async fn kept_flows(id: u64, process: &Process, shard: u16) -> Result<Run, String> {
    let mut kept = Run::after(BEGINNING);
    loop {
        let query = FlowQuery {
            shard: ShardId(shard),
            after: kept.end(),
            limit: usize::MAX,
            wait: Duration::ZERO,
            promotion_id: None,
            order_id: None,
        };
        let node = process.node.clone();
        let reading = process
            .life
            .spawn(async move { node.flows(query, || true).await });
        match reading.await.map_err(|error| error.to_string())? {
            Ok(page) if page.is_empty() => return Ok(kept),
            Ok(page) => kept.flows.extend(page),
            // Retention may have deleted flows since the last page.
            Err(FlowError::Forgotten { oldest }) => kept = Run::after(oldest),
            Err(error) => {
                return Err(format!(
                    "node {id} cannot read the flows of shard {shard}: {error}"
                ));
            }
        }
    }
}

/// Replays the flows of every shard whose flows are all known, entry by entry, and compares the
/// result with `shards`.
fn judge_flows(stage: &Stage, known: &[Option<Vec<Flow>>], shards: &[Shard]) -> Result<(), String> {
    let begin = |flows: &Option<Vec<Flow>>| flows.is_some().then(|| Shard::new(7));
    let mut folded: Vec<Option<Shard>> = known.iter().map(begin).collect();
    let mut entries: BTreeMap<u64, Vec<&Flow>> = BTreeMap::new();
    for flow in known.iter().flatten().flatten() {
        entries.entry(flow.index).or_default().push(flow);
    }
    for flows in entries.values() {
        let is_early = |flow: &&&Flow| !stage.retention.allows(&flow.record, &folded);
        if let Some(flow) = flows.iter().find(is_early) {
            return Err(format!("{flow:?} forgets too early"));
        }
        for flow in flows {
            let shard = folded[usize::from(flow.shard.0)].as_mut();
            let shard = shard.expect("the flows of this shard are known");
            if !hours::allows(shard, &flow.record) {
                return Err(format!(
                    "{flow:?} comes when it cannot, by the clock or for what it is about"
                ));
            }
            let applied = shard.apply(&as_decided(&flow.record));
            applied.map_err(|error| format!("the flow {flow:?} does not follow: {error}"))?;
            partners::note_applied(stage, shard, &flow.record);
        }
    }
    for (number, (folded, is)) in folded.iter().zip(shards).enumerate() {
        if let Some(folded) = folded.as_ref().filter(|folded| *folded != is) {
            return Err(format!(
                "the flows of shard {number} make another shard than it is: {}",
                difference(folded, is)
            ));
        }
    }
    Ok(())
}

/// Converts a flow's record back to the form that the shard applied. Flows show a try id for each
/// multi-shard order, but such orders are decided atomically and have none.
fn as_decided(record: &Record) -> Record {
    let mut record = record.clone();
    if let Record::Granted(Granted {
        cart: Some(cart),
        at,
        ..
    }) = &mut record
        && cart.tentative_until == *at
    {
        cart.try_id = DECIDED_WHOLE;
    }
    record
}

/// Describes a difference between two shards.
fn difference(one: &Shard, other: &Shard) -> String {
    let orders = |shard: &Shard| -> BTreeMap<OrderId, Order> {
        let orders = shard.orders();
        orders
            .map(|order| (order.order_id.clone(), order))
            .collect()
    };
    let (ones, others) = (orders(one), orders(other));
    for id in ones.keys().chain(others.keys()) {
        if ones.get(id) != others.get(id) {
            return format!("{:?} and {:?}", ones.get(id), others.get(id));
        }
    }
    let told = |shard: &Shard| {
        let units: BTreeSet<_> = shard.pin_units().collect();
        (shard.promotions().cloned().collect::<Vec<_>>(), units)
    };
    format!("{:?} and {:?}", told(one), told(other))
}

/// The state of one item of an order on its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Nothing,
    Tentative,
    Held,
    Confirmed,
    Returned,
    /// Absent, but possibly because it was purged.
    Forgotten,
}

fn part(
    shards: &[Shard],
    order: &str,
    promotion: &PromotionId,
    quantity: u32,
    keep_one: Asked,
) -> Result<Part, String> {
    let Some(known) = shards[usize::from(shard_of(promotion).0)].order(&order_id(order)) else {
        return Ok(Part::Nothing);
    };
    if known.buyer.is_some() {
        let item = known
            .items
            .iter()
            .find(|item| item.promotion_id == *promotion);
        let held = item.map(|item| item.quantity);
        if held != Some(quantity) && !(keep_one.may_be_done() && held == Some(1)) {
            return Err(format!(
                "asked for {quantity} of {promotion} and has {held:?}"
            ));
        }
    }
    Ok(match known.state {
        OrderState::Tentative => Part::Tentative,
        OrderState::Held => Part::Held,
        OrderState::Confirmed { .. } => Part::Confirmed,
        OrderState::Returned { .. } => Part::Returned,
    })
}

/// The state of each item of an order.
pub fn parts(
    stage: &Stage,
    shards: &[Shard],
    order: &str,
    told: &Told,
) -> Result<Vec<Part>, String> {
    let items = told.items.iter();
    let part = |(id, quantity): &(PromotionId, u32)| {
        Ok(match part(shards, order, id, *quantity, told.keep_one)? {
            Part::Nothing if stage.may_be_forgotten_at(id, told) => Part::Forgotten,
            part => part,
        })
    };
    items.map(part).collect()
}

fn judge_order(stage: &Stage, shards: &[Shard], order: &str, told: &Told) -> Result<(), String> {
    let mut parts = parts(stage, shards, order, told)?;
    parts.retain(|part| *part != Part::Forgotten);
    if parts.is_empty() {
        return Ok(());
    }
    let live = |part: &&Part| matches!(part, Part::Held | Part::Confirmed);
    let lives = parts.iter().filter(live).count();
    if parts.contains(&Part::Tentative) {
        return Err(format!("is still tentative: {parts:?}"));
    }
    if lives > 0 && parts.iter().any(|part| *part != parts[0]) {
        return Err(format!("is not all or nothing: {parts:?}"));
    }
    if stage.may_be_new_again(told) {
        return Ok(());
    }
    let is_returned = told.may_be_returned() && parts.contains(&Part::Returned);
    if told.granted.is_some() && lives == 0 && !is_returned {
        return Err(format!("was granted and is lost: {parts:?}"));
    }
    if told.granted.is_none() && !told.in_doubt && lives > 0 {
        return Err(format!("was never granted and holds units: {parts:?}"));
    }
    if !told.confirm.may_be_done() && parts.contains(&Part::Confirmed) {
        return Err(format!("was refused every payment and is paid: {parts:?}"));
    }
    if !told.expires && !told.may_be_given_back() && parts.contains(&Part::Returned) {
        return Err(format!(
            "was refused every cancel and is returned: {parts:?}"
        ));
    }
    if told.is_given_back() && lives > 0 {
        return Err(format!("was given back and holds units: {parts:?}"));
    }
    if told.keep_one.is_done() {
        let id = &told.items[0].0;
        part(shards, order, id, 1, Asked::default())?;
    }
    if told.confirm.is_done() && !told.refund.may_be_done() {
        if told.cancel.is_done() {
            return Err("was both cancelled and paid".to_owned());
        }
        if parts.iter().any(|part| *part != Part::Confirmed) {
            return Err(format!("was paid and is not: {parts:?}"));
        }
    }
    Ok(())
}

/// Checks a backup that was taken during faults. It must contain everything that was acknowledged
/// `before` it was requested. An order that is not granted on its primary shard must not be granted
/// on any other.
pub fn judge_backup(stage: &Stage, shards: &[Shard], before: &Book) {
    for (order, told) in before {
        let now = stage.told(order);
        if let Err(why) = judge_backed_up(stage, shards, order, (told, &now)) {
            let trace = &stage.trace;
            trace.violate(format_args!("order {order} in a backup {why}; {now:?}"));
        }
    }
    judge_offers(stage, shards, "in a backup");
}

fn judge_backed_up(
    stage: &Stage,
    shards: &[Shard],
    order: &str,
    (before, now): (&Told, &Told),
) -> Result<(), String> {
    let parts = parts(stage, shards, order, now)?;
    // The first item's shard is the primary.
    let Some(decided) = parts.first().filter(|part| **part != Part::Forgotten) else {
        return Ok(());
    };
    let is_sealed = |part: &Part| matches!(part, Part::Held | Part::Confirmed);
    let lives = parts.iter().filter(|part| is_sealed(part)).count();
    match decided {
        Part::Nothing | Part::Tentative if lives > 0 => {
            return Err(format!(
                "is granted, and not where it is decided: {parts:?}"
            ));
        }
        Part::Held | Part::Confirmed
            if parts.contains(&Part::Nothing) || parts.contains(&Part::Returned) =>
        {
            return Err(format!("is not all or nothing: {parts:?}"));
        }
        _ => {}
    }
    if stage.may_be_new_again(now) {
        return Ok(());
    }
    let is_granted = is_sealed(decided);
    if before.granted.is_some() && !now.may_be_returned() && !is_granted {
        return Err(format!("was granted and is lost: {parts:?}"));
    }
    if before.is_given_back() && is_granted {
        return Err(format!("was given back and holds units: {parts:?}"));
    }
    let stays_paid = before.confirm.is_done() && !now.refund.may_be_done();
    if stays_paid && *decided != Part::Confirmed {
        return Err(format!("was paid and is not: {parts:?}"));
    }
    Ok(())
}

fn judge_offer(shards: &[Shard], id: &PromotionId, quantity: u64) -> Result<(), String> {
    let shard = &shards[usize::from(shard_of(id).0)];
    let promotion = shard.promotion(id).ok_or("it is gone")?;
    let mut live = 0;
    for order in shard.orders().filter(|order| order.state.live()) {
        for item in order.items.iter().filter(|item| item.promotion_id == *id) {
            live += u64::from(item.quantity);
        }
    }
    if live > quantity {
        return Err(format!("oversold: {live} of {quantity}"));
    }
    if promotion.counters.remaining + live != quantity {
        return Err(format!(
            "{} remain and {live} are in orders, of {quantity}",
            promotion.counters.remaining
        ));
    }
    Ok(())
}
