//! The main invariants. Some are checked on the running nodes after every fault. The rest are
//! checked at the end, for every node and every order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::order::{OrderState, SubOrder};
use qiang_engine::record::GrantRecord;
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::shard::Shard;
use qiang_engine::{FlowRecord, OrderId, PromotionId, ShardId};
use qiang_raft::{Flow, FlowError, FlowQuery};
use tokio::time::{Instant, sleep};

use crate::checks::draws::check_entries;
use crate::checks::fairness::check_pools;
use crate::environment::machine::Process;
use crate::sim::Sim;
use crate::workloads::backups::{self, BackupContents};
use crate::workloads::buyers::{Observations, ObservedOrder, RequestStatus, order_id};
use crate::workloads::concurrent_edits;
use crate::workloads::erasures::restore_buyer;
use crate::workloads::flow_readers::{self, BEGINNING, FlowRange};
use crate::workloads::restock;
use crate::workloads::timed_sales;

/// The pause before the final check takes a new backup, because orders were purged since its last
/// one.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// How long the final check keeps taking new backups until one matches every node. Within this
/// time, all short payment timeouts and retention periods pass.
const HELD_BY_ALL_WITHIN: Duration = Duration::from_mins(2);

/// Checks the invariants that must hold at all times.
#[derive(Default)]
pub struct InvariantChecker {
    /// The first digest seen for each shard and log index, and the node that reported it.
    digests: BTreeMap<(String, u64), (u64, u64)>,
}

impl InvariantChecker {
    /// Checks that:
    /// - at most one node per Raft group has a lease;
    /// - replicas at the same log index have the same digest, and no node reports otherwise;
    /// - the stock counters balance;
    /// - a node has stopped a Raft group only if its disk is full.
    ///
    /// openraft orders leaders by term and node id, so one term can have two leaders. Only one of
    /// them may have a lease.
    pub fn check(&mut self, sim: &Sim) {
        let mut deciding: BTreeMap<String, (u64, qiang_raft::GroupStatus)> = BTreeMap::new();
        for (id, process) in sim.processes() {
            for group in process.node.status().group_statuses() {
                if let Some(why) = &group.stopped
                    && !sim.is_full(id)
                {
                    sim.trace
                        .violate(format_args!("node {id} stopped group {}: {why}", group.group));
                }

                // The meta group is exempt, because it never relies on its lease alone. It
                // transfers leadership without a pause, so two nodes may briefly both act as its
                // leader. The log accepts entries from only one of them.
                let by_lease = group.group != "meta";
                if by_lease && group.leads && group.deciding && group.has_quorum {
                    let known = deciding.get(&group.group);
                    if let Some((other, theirs)) = known {
                        sim.trace.violate(format_args!(
                            "nodes {other} and {id} both lead group {} with a lease: {theirs:?} and {group:?}",
                            group.group
                        ));
                    }
                    deciding.insert(group.group.clone(), (id, group.clone()));
                }

                if let Some((index, digest)) = group.digest {
                    let known =
                        self.digests.entry((group.group.clone(), index)).or_insert((digest, id));
                    if known.0 != digest {
                        sim.trace.violate(format_args!(
                            "shard {} differs at index {index} between nodes {} and {id}",
                            group.group, known.1
                        ));
                    }
                }
            }

            // A run removes a node that has really diverged, but the cluster still lists it.
            if let Some(differing) = process.node.status().differing_replicas()
                && differing.numbered_sides().concat().iter().all(|id| sim.machines().contains(id))
            {
                sim.trace.violate(format_args!("node {id} reports {differing:?}"));
            }

            process.node.read_view().for_each(|promotion| {
                let counters = &promotion.counters;
                let given = counters.remaining + counters.held + counters.confirmed;
                if i128::from(given) != i128::from(counters.original) + i128::from(counters.added) {
                    sim.trace.violate(format_args!(
                        "node {id}: {} is out of balance: {counters:?}",
                        promotion.id
                    ));
                }
            });
        }
    }
}

/// Checks the final state against everything that the workloads observed.
pub async fn check_all(sim: &Arc<Sim>) {
    let shards = match checked_shards(sim).await {
        Ok(shards) => shards,
        Err(why) => return sim.trace.violate(why),
    };
    check_orders(sim, &shards, sim.observations().into_keys());
    let added = |id: &PromotionId| {
        let promotion = shards[usize::from(shard_of(id).0)].promotion(id)?;
        Some(promotion.counters.added)
    };
    if let Err(why) = restock::check(sim, added) {
        sim.trace.violate(why);
    }
    if let Err(why) = concurrent_edits::check(sim, &shards) {
        sim.trace.violate(why);
    }
    if let Err(why) = timed_sales::check(sim, &shards) {
        sim.trace.violate(why);
    }
    if let Err(why) = check_entries(&shards, &sim.draw_entries()) {
        sim.trace.violate(why);
    }
    check_offers(sim, &shards, "in the end");
}

/// Checks these orders in `shards` against the buyers' observations.
pub fn check_orders(sim: &Sim, shards: &[Shard], orders: impl IntoIterator<Item = String>) {
    for order in orders {
        let observed = sim.observed(&order);
        if let Err(why) = check_order(sim, shards, &order, &observed) {
            let trace = &sim.trace;
            trace.violate(format_args!("order {order} {why}; {observed:?}"));
        }
    }
}

/// Checks that nothing is oversold and that every unit is accounted for.
pub fn check_offers(sim: &Sim, shards: &[Shard], place: &str) {
    if let Err(why) = check_pools(shards) {
        sim.trace.violate(format_args!("{place}: {why}"));
    }
    for offer in &sim.offers {
        if let Err(why) = check_offer(shards, &offer.id, offer.quantity) {
            let trace = &sim.trace;
            trace.violate(format_args!("{} {place}: {why}", offer.id));
        }
    }
}

/// Takes a backup and returns its shards, after two checks. Every node must have the same state as
/// the backup. And for each shard whose flows are all known, replaying them must give that state.
async fn checked_shards(sim: &Arc<Sim>) -> Result<Vec<Shard>, String> {
    let members = sim.members();
    let mut saved = backups::of_settled(sim).await?;
    // Time keeps passing, so orders may have been purged since the backup.
    let until = Instant::now() + HELD_BY_ALL_WITHIN;
    while !is_held_by_all(&members, &saved)? {
        if Instant::now() >= until {
            return Err("the nodes never all reached the last index of a backup".to_owned());
        }
        sleep(AGAIN_AFTER).await;
        saved = backups::of_settled(sim).await?;
    }

    let BackupContents { shards, end } = saved;
    let mut known = Vec::new();
    for number in 0..SHARDS {
        let (id, process) = &members[usize::from(number) % members.len()];
        let kept = kept_flows(*id, process, number).await?;
        let mut flows = flow_readers::check(&sim.flows_read(), number, &kept)?;
        match &mut flows {
            // Ignore flows after the backup, such as further purges.
            Some(flows) => flows.retain(|flow| flow.index <= end),
            None if sim.may_lack_flows() => {
                sim.trace.note(format_args!("the first flows of shard {number} are missing"));
            }
            None => return Err(format!("the first flows of shard {number} are missing")),
        }
        known.push(flows);
    }

    check_flows(sim, &known, &shards)?;
    Ok(shards)
}

/// Whether every node has exactly the backup's state. Returns an error if a node is at the backup's
/// index with a different state.
fn is_held_by_all(members: &[(u64, Process)], saved: &BackupContents) -> Result<bool, String> {
    for (id, process) in members {
        let statuses = process.node.status().group_statuses();
        for (status, shard) in statuses.iter().zip(&saved.shards) {
            match status.digest.filter(|_| status.hosted) {
                Some((index, _)) if index > saved.end => return Ok(false),
                // This node has not yet applied the latest time-triggered changes, such as
                // expiries.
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
async fn kept_flows(id: u64, process: &Process, shard: u16) -> Result<FlowRange, String> {
    let mut kept = FlowRange::after(BEGINNING);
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
        let reading = process.life.spawn(async move { node.flows().read(query, || true).await });
        match reading.await.map_err(|error| error.to_string())? {
            Ok(page) if page.is_empty() => return Ok(kept),
            Ok(page) => kept.flows.extend(page.into_iter().map(restore_buyer)),
            // Retention may have deleted flows since the last page.
            Err(FlowError::Forgotten { oldest }) => kept = FlowRange::after(oldest),
            Err(error) => {
                return Err(format!("node {id} cannot read the flows of shard {shard}: {error}"));
            }
        }
    }
}

/// Replays the flows of every shard whose flows are all known, entry by entry, and compares the
/// result with `shards`.
fn check_flows(sim: &Sim, known: &[Option<Vec<Flow>>], shards: &[Shard]) -> Result<(), String> {
    let begin = |flows: &Option<Vec<Flow>>| flows.is_some().then(|| Shard::new(7));
    let mut replayed: Vec<Option<Shard>> = known.iter().map(begin).collect();
    let mut entries: BTreeMap<u64, Vec<&Flow>> = BTreeMap::new();
    for flow in known.iter().flatten().flatten() {
        entries.entry(flow.index).or_default().push(flow);
    }

    for flows in entries.values() {
        let is_early = |flow: &&&Flow| !sim.retention.allows(&flow.record, &replayed);
        if let Some(flow) = flows.iter().find(is_early) {
            return Err(format!("{flow:?} purges before the retention period has passed"));
        }

        for flow in flows {
            let shard = replayed[usize::from(flow.shard.0)].as_mut();
            let shard = shard.expect("the flows of this shard are known");
            if !timed_sales::allows(shard, &flow.record) {
                return Err(format!(
                    "{flow:?} is invalid at its timestamp or in its promotion's state"
                ));
            }

            let Some(record) = as_decided(&flow.record, shard) else {
                continue;
            };
            let posting = flow.posting.as_deref().cloned().map(FlowRecord::Posted);
            let mut records = std::iter::once(record).chain(posting);
            let applied = records.try_for_each(|record| shard.apply(&record));
            applied.map_err(|error| format!("the flow {flow:?} cannot be applied: {error}"))?;
            concurrent_edits::note_applied(sim, shard, &flow.record);
        }
    }

    for (number, (replayed, is)) in replayed.iter().zip(shards).enumerate() {
        if let Some(replayed) = replayed.as_ref().filter(|replayed| *replayed != is) {
            return Err(format!(
                "replaying the flows of shard {number} gives a different state: {}",
                difference(replayed, is)
            ));
        }
    }
    Ok(())
}

/// Converts a flow's record back to the form that the shard applied. Flows show an attempt id
/// (`try_id`) for each multi-shard order. An order that was decided atomically has no such id in
/// the log, so this removes it. `None` for the `sealed` flow of a record that is complete by
/// itself.
fn as_decided(record: &FlowRecord, shard: &Shard) -> Option<FlowRecord> {
    let mut record = record.clone();
    let cart = match &mut record {
        FlowRecord::Granted(GrantRecord { cart, at, .. }) => {
            cart.as_mut().filter(|cart| cart.legacy_fields(*at).tentative_until == *at)
        }
        FlowRecord::Placed(placed) => placed.grant.cart.as_mut(),
        FlowRecord::OrderReplaced(replaced) if replaced.is_grant() => replaced.after.cart.as_mut(),
        FlowRecord::Sealed { order_id, .. } => {
            let is_complete =
                shard.order(order_id).is_some_and(|order| order.state == OrderState::Held);
            return (!is_complete).then_some(record);
        }
        _ => None,
    };
    if let Some(cart) = cart {
        cart.legacy = None;
    }
    Some(record)
}

/// Describes a difference between two shards.
fn difference(one: &Shard, other: &Shard) -> String {
    let orders = |shard: &Shard| -> BTreeMap<OrderId, SubOrder> {
        let orders = shard.orders();
        orders.map(|order| (order.order_id.clone(), order)).collect()
    };
    let (ones, others) = (orders(one), orders(other));
    for id in ones.keys().chain(others.keys()) {
        if ones.get(id) != others.get(id) {
            return format!("{:?} and {:?}", ones.get(id), others.get(id));
        }
    }
    let observed = |shard: &Shard| {
        let units: BTreeSet<_> = shard.pin_units().collect();
        (shard.promotions().cloned().collect::<Vec<_>>(), units)
    };
    format!("{:?} and {:?}", observed(one), observed(other))
}

/// The state of one item of an order on its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ItemState {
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
    keep_one: RequestStatus,
) -> Result<ItemState, String> {
    let Some(known) = shards[usize::from(shard_of(promotion).0)].order(&order_id(order)) else {
        return Ok(ItemState::Nothing);
    };
    if known.buyer.is_some() {
        let item = known.items.iter().find(|item| item.promotion_id == *promotion);
        let held = item.map(|item| item.quantity);
        if held != Some(quantity) && !(keep_one.may_be_done() && held == Some(1)) {
            return Err(format!("requested {quantity} of {promotion} but has {held:?}"));
        }
    }
    Ok(match known.state {
        OrderState::Tentative => ItemState::Tentative,
        OrderState::Held => ItemState::Held,
        OrderState::Confirmed { .. } => ItemState::Confirmed,
        OrderState::Returned { .. } => ItemState::Returned,
        OrderState::Waiting { .. } => return Err("waits although it did not ask to".to_owned()),
    })
}

/// The state of each item of an order.
pub fn parts(
    sim: &Sim,
    shards: &[Shard],
    order: &str,
    observed: &ObservedOrder,
) -> Result<Vec<ItemState>, String> {
    let items = observed.items.iter();
    let part = |(id, quantity): &(PromotionId, u32)| {
        Ok(match part(shards, order, id, *quantity, observed.keep_one)? {
            ItemState::Nothing if sim.may_be_purged_at(id, observed) => ItemState::Forgotten,
            part => part,
        })
    };
    items.map(part).collect()
}

fn check_order(
    sim: &Sim,
    shards: &[Shard],
    order: &str,
    observed: &ObservedOrder,
) -> Result<(), String> {
    let mut parts = parts(sim, shards, order, observed)?;
    parts.retain(|part| *part != ItemState::Forgotten);
    if parts.is_empty() {
        return Ok(());
    }

    let live = |part: &&ItemState| matches!(part, ItemState::Held | ItemState::Confirmed);
    let lives = parts.iter().filter(live).count();
    if parts.contains(&ItemState::Tentative) {
        return Err(format!("is still tentative: {parts:?}"));
    }
    if lives > 0 && parts.iter().any(|part| *part != parts[0]) {
        return Err(format!("is not all or nothing: {parts:?}"));
    }

    if sim.may_be_purged(observed) {
        return Ok(());
    }

    let is_returned = observed.may_be_returned() && parts.contains(&ItemState::Returned);
    if observed.granted.is_some() && lives == 0 && !is_returned {
        return Err(format!("was granted and is lost: {parts:?}"));
    }
    if observed.granted.is_none() && !observed.in_doubt && lives > 0 {
        return Err(format!("was never granted and holds units: {parts:?}"));
    }

    if !observed.confirm.may_be_done() && parts.contains(&ItemState::Confirmed) {
        return Err(format!("is paid although no confirm can have succeeded: {parts:?}"));
    }
    if !observed.expires && !observed.may_be_cancelled() && parts.contains(&ItemState::Returned) {
        return Err(format!("is returned although no cancel can have succeeded: {parts:?}"));
    }

    if observed.is_cancelled() && lives > 0 {
        return Err(format!("was cancelled but holds units: {parts:?}"));
    }

    if observed.keep_one.is_done() {
        let id = &observed.items[0].0;
        part(shards, order, id, 1, RequestStatus::default())?;
    }

    if observed.confirm.is_done() && !observed.refund.may_be_done() {
        if observed.cancel.is_done() {
            return Err("was both cancelled and paid".to_owned());
        }
        if parts.iter().any(|part| *part != ItemState::Confirmed) {
            return Err(format!("was confirmed but is not paid: {parts:?}"));
        }
    }
    Ok(())
}

/// Checks a backup that was taken during faults. It must contain everything in `before`, which
/// holds what was acknowledged before the backup was requested. Also, if the shard of an order's
/// first item has not granted the order, no other shard may have granted it.
pub fn check_backup(sim: &Sim, shards: &[Shard], before: &Observations) {
    for (order, observed) in before {
        let now = sim.observed(order);
        if let Err(why) = check_backed_up(sim, shards, order, (observed, &now)) {
            let trace = &sim.trace;
            trace.violate(format_args!("order {order} in a backup {why}; {now:?}"));
        }
    }
    check_offers(sim, shards, "in a backup");
}

fn check_backed_up(
    sim: &Sim,
    shards: &[Shard],
    order: &str,
    (before, now): (&ObservedOrder, &ObservedOrder),
) -> Result<(), String> {
    let parts = parts(sim, shards, order, now)?;
    // The shard of the first item decides the order's outcome.
    let Some(decided) = parts.first().filter(|part| **part != ItemState::Forgotten) else {
        return Ok(());
    };

    let is_sealed = |part: &ItemState| matches!(part, ItemState::Held | ItemState::Confirmed);
    let lives = parts.iter().filter(|part| is_sealed(part)).count();
    match decided {
        ItemState::Nothing | ItemState::Tentative if lives > 0 => {
            return Err(format!(
                "is granted on a secondary shard but not on its primary: {parts:?}"
            ));
        }
        ItemState::Held | ItemState::Confirmed
            if parts.contains(&ItemState::Nothing) || parts.contains(&ItemState::Returned) =>
        {
            return Err(format!("is not all or nothing: {parts:?}"));
        }
        _ => {}
    }

    if sim.may_be_purged(now) {
        return Ok(());
    }

    let is_granted = is_sealed(decided);
    if before.granted.is_some() && !now.may_be_returned() && !is_granted {
        return Err(format!("was granted and is lost: {parts:?}"));
    }
    if before.is_cancelled() && is_granted {
        return Err(format!("was cancelled but holds units: {parts:?}"));
    }
    let stays_paid = before.confirm.is_done() && !now.refund.may_be_done();
    if stays_paid && *decided != ItemState::Confirmed {
        return Err(format!("was confirmed but is not paid: {parts:?}"));
    }
    Ok(())
}

fn check_offer(shards: &[Shard], id: &PromotionId, quantity: u64) -> Result<(), String> {
    let shard = &shards[usize::from(shard_of(id).0)];
    let promotion = shard.promotion(id).ok_or("it is gone")?;
    let mut live = 0;
    for order in shard.orders().filter(|order| order.state.holds_units()) {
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
