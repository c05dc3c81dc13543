//! A workload of concurrent edits. A team of three editors changes one promotion without
//! coordination. When an editor deletes it, the team moves to a new promotion. Half of the teams'
//! promotions also get buyers. The others get none, so that their remaining stock is predictable.
//!
//! Invariant: every request about such a promotion is recorded in the promotion's history before it
//! is sent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{join, join_all};
use qiang_engine::command::{Code, PromotionChange};
use qiang_engine::promotion::{Limits, Promotion, PromotionView};
use qiang_engine::record::FlowRecord;
use qiang_engine::routing::shard_of;
use qiang_engine::shard::Shard;
use qiang_engine::{Command, PromotionId, Refusal};
use qiang_node::service::Service;
use qiang_raft::StaleRead;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::sleep;

use crate::checks::version_history::{Change, Fact, History, Observation, Operation, price, title};
use crate::sim::Sim;
use crate::workloads::arrivals::spawn_visits;
use crate::workloads::buyers::{call_any_node, cancel, promotion_command, send_grab};

/// The number of teams, and of editors per team.
pub const TEAMS: u32 = 2;
const EDITORS: u32 = 3;

/// The initial stock. With buyers, it never runs out. Without buyers, it is small enough that some
/// removals of stock are rejected.
const MANY: u64 = 1_000_000;
const FEW: u64 = 50;

/// The maximum pause between an editor's requests, and between two buyers.
const REQUEST_EVERY_MS: u64 = 250;
const VISIT_EVERY_MS: u64 = 80;

/// The maximum number of concurrent requests per editor.
const AT_ONCE_MAX: u32 = 3;

/// One in this many requests deletes the promotion.
const DELETES_ONE_IN: u32 = 400;

/// One in this many buyers does a stale read first.
const READS_FIRST_ONE_IN: u32 = 2;

/// The maximum quantity of an order.
const UNITS_MAX: u32 = 3;

/// The request history of each promotion.
pub type Histories = BTreeMap<PromotionId, History>;

/// A promotion that a team edits.
struct SharedPromotion {
    promotion: PromotionId,
    units: u64,
    /// Whether all editors have finished with it.
    is_finished: AtomicBool,
}

/// Runs one team until the workloads stop. It creates a new promotion after each deletion.
pub async fn run(sim: Arc<Sim>, team: u32) {
    let has_buyers = team.is_multiple_of(2);
    for number in 0.. {
        if sim.is_stopping() {
            return;
        }
        let shared = Arc::new(SharedPromotion {
            promotion: PromotionId::new(&format!("F{team}-{number}")).expect("an id"),
            units: if has_buyers { MANY } else { FEW },
            is_finished: AtomicBool::new(false),
        });
        let history = History::new(shared.units);
        sim.histories().insert(shared.promotion.clone(), history);
        let editing = async {
            join_all((0..EDITORS).map(|_| edit(&sim, &shared))).await;
            shared.is_finished.store(true, Ordering::Relaxed);
        };
        if has_buyers {
            join(editing, run_buyers(&sim, &shared)).await;
        } else {
            editing.await;
        }
    }
}

/// Runs one editor until it sees that the promotion is deleted.
async fn edit(sim: &Arc<Sim>, shared: &SharedPromotion) {
    change(sim, shared, Change::Create).await;
    while !sim.is_stopping() {
        sleep(Duration::from_millis(Random.random_range(1..REQUEST_EVERY_MS))).await;
        let at_once = 0..Random.random_range(1..=AT_ONCE_MAX);
        let observed = join_all(at_once.map(|_| random_request(sim, shared))).await;
        if observed.contains(&Observation::Fact(Fact::Deleted)) {
            return;
        }
    }
}

async fn random_request(sim: &Arc<Sim>, shared: &SharedPromotion) -> Observation {
    // Do not delete if retention is short. The promotion could be purged, and an editor would then
    // create a new one with the same id. A history can describe only one promotion.
    if Random.random_range(0..DELETES_ONE_IN) == 0 && !sim.retention.is_short() {
        sim.mark_closing(&shared.promotion);
        return change(sim, shared, Change::Delete).await;
    }
    let number = history(sim, &shared.promotion, History::number);
    let more = i64::try_from(number).expect("the number of requests is small");
    let limit = [None, Some(1), Some(2)][Random.random_range(0..3)];
    let requested = match Random.random_range(0..10) {
        0 | 1 => return read(sim, shared).await,
        2 => return read_stale(sim, shared).await,
        3 => Change::Create,
        4 | 5 => Change::Stop(Random.random_range(0..2) == 0),
        6 => Change::LimitOrders(limit),
        7 => Change::Name(number),
        8 => Change::Add(-more),
        _ => Change::Add(more),
    };
    change(sim, shared, requested).await
}

async fn change(sim: &Arc<Sim>, shared: &SharedPromotion, change: Change) -> Observation {
    let expected = expected_version(sim, shared, &change);
    let command = command(shared, &change, expected);
    let call = begin(sim, &shared.promotion, Operation::Change(change));
    let response = promotion_command(sim, &shared.promotion, command).await;
    if let (Some(expected), Some(Ok(view))) = (expected, &response)
        && view.promotion.version != expected + 1
    {
        let (id, version) = (&shared.promotion, view.promotion.version);
        sim.trace
            .violate(format_args!("{id}: a change of version {expected} made version {version}"));
    }
    end_view(sim, call, response)
}

/// Makes some stock changes conditional on the last version that any client has seen.
fn expected_version(sim: &Sim, shared: &SharedPromotion, change: &Change) -> Option<u64> {
    let is_careful = matches!(change, Change::Add(_)) && Random.random_range(0..2) == 0;
    let latest = is_careful.then(|| history(sim, &shared.promotion, |history| history.latest()));
    latest.flatten()
}

async fn read(sim: &Arc<Sim>, shared: &SharedPromotion) -> Observation {
    let promotion_id = shared.promotion.clone();
    let call = begin(sim, &shared.promotion, Operation::Read);
    let read = Command::GetPromotion { promotion_id };
    let response = promotion_command(sim, &shared.promotion, read).await;
    end_view(sim, call, response)
}

/// Does a stale read on a random replica.
async fn read_stale(sim: &Arc<Sim>, shared: &SharedPromotion) -> Observation {
    let id = shared.promotion.clone();
    let call = begin(sim, &shared.promotion, Operation::StaleRead);
    let read =
        move |service: Service| async move { service.node().replica().stale_promotion(&id).await };
    match call_any_node(sim, read).await.flatten() {
        Some(StaleRead { promotion: Some(promotion), .. }) => end_seen(sim, call, &promotion),
        // The replica may not have the promotion yet.
        _ => end(sim, call, Observation::Nothing),
    }
}

fn command(shared: &SharedPromotion, change: &Change, expected_version: Option<u64>) -> Command {
    let promotion_id = shared.promotion.clone();
    let change = match change {
        Change::Create => {
            return Command::CreatePromotion {
                promotion_id,
                quantity: shared.units,
                terms: Box::default(),
            };
        }
        Change::Stop(stopped) => {
            return Command::StopPromotion { promotion_id, stopped: *stopped };
        }
        Change::Delete => return Command::DeletePromotion { promotion_id },
        Change::Name(number) => PromotionChange {
            title: Some(title(*number)),
            price: Some(Some(price(*number))),
            ..PromotionChange::default()
        },
        Change::LimitOrders(per_order) => PromotionChange {
            limits: Some(Limits { per_order: *per_order, ..Limits::default() }),
            ..PromotionChange::default()
        },
        Change::Add(units) => PromotionChange {
            add_quantity: Some(*units),
            expected_version,
            ..PromotionChange::default()
        },
    };

    Command::ChangePromotion { promotion_id, change: Box::new(change) }
}

/// Sends buyers to a promotion until its editors have finished.
async fn run_buyers(sim: &Arc<Sim>, shared: &Arc<SharedPromotion>) {
    let visitor = |number| {
        let order = format!("f-{}-{number}", shared.promotion);
        visit(sim.clone(), shared.clone(), order)
    };
    spawn_visits(VISIT_EVERY_MS, || shared.is_finished.load(Ordering::Relaxed), visitor).await;
}

async fn visit(sim: Arc<Sim>, shared: Arc<SharedPromotion>, order: String) {
    let units = Random.random_range(1..=UNITS_MAX);
    sim.update_observed(&order, |observed| {
        observed.items.push((shared.promotion.clone(), units));
    });
    // Some buyers act on a stale read. The node that gets their grab may have even older state than
    // that read.
    if Random.random_range(0..READS_FIRST_ONE_IN) == 0 {
        read_stale(&sim, &shared).await;
    }
    let call = begin(&sim, &shared.promotion, Operation::Read);
    let response = send_grab(&sim, &order).await;
    match &response {
        Some(Ok(_)) => end(&sim, call, Observation::Fact(Fact::Sells(units))),
        Some(Err(refusal)) => end_refused(&sim, call, refusal, units),
        None => end(&sim, call, Observation::Nothing),
    };
    if matches!(response, Some(Ok(_))) && Random.random_range(0..2) == 0 {
        cancel(&sim, &order).await;
    }
}

/// A call in flight.
pub struct PendingCall {
    promotion: PromotionId,
    number: usize,
}

fn history<T>(sim: &Sim, promotion: &PromotionId, note: impl FnOnce(&mut History) -> T) -> T {
    let mut histories = sim.histories();
    note(histories.get_mut(promotion).expect("the promotion has a history"))
}

fn begin(sim: &Sim, promotion: &PromotionId, operation: Operation) -> PendingCall {
    let promotion = promotion.clone();
    let number = history(sim, &promotion, |history| history.begin(operation));
    PendingCall { promotion, number }
}

fn end(sim: &Sim, call: PendingCall, observed: Observation) -> Observation {
    let PendingCall { promotion, number } = call;
    history(sim, &promotion, |history| {
        let operation = history.end(number, observed);
        let trace = &sim.trace;
        trace.note(format_args!("{promotion}: {operation:?} -> {observed:?}"));
    });
    observed
}

fn end_seen(sim: &Sim, call: PendingCall, seen: &Promotion) -> Observation {
    note(sim, seen);
    end(sim, call, Observation::Version(seen.version))
}

fn end_view(
    sim: &Sim,
    call: PendingCall,
    response: Option<Result<PromotionView, Refusal>>,
) -> Observation {
    match response {
        Some(Ok(view)) => end_seen(sim, call, &view.promotion),
        Some(Err(refusal)) => end_refused(sim, call, &refusal, 0),
        None => end(sim, call, Observation::Nothing),
    }
}

/// Ends a call that was rejected. `units` is the quantity if the call was a grab.
fn end_refused(sim: &Sim, call: PendingCall, refusal: &Refusal, units: u32) -> Observation {
    let code = match refusal {
        Refusal::OutcomeUnknown => return end(sim, call, Observation::Nothing),
        Refusal::Unavailable | Refusal::Overloaded => return end(sim, call, Observation::Refused),
        Refusal::Rejected(rejection) => rejection.code,
    };
    let fact = match code {
        Code::VersionConflict { .. } => return end(sim, call, Observation::Refused),
        Code::PromotionNotFound => Fact::NotThere,
        Code::Deleted => Fact::Deleted,
        Code::Stopped => Fact::Stopped,
        Code::OrderLimit => Fact::Limits(units),
        Code::InsufficientRemaining { remaining } => Fact::Remains(remaining),
        _ => {
            let promotion = &call.promotion;
            let trace = &sim.trace;
            trace.violate(format_args!("{promotion} cannot be refused with {code:?}"));
            return end(sim, call, Observation::Refused);
        }
    };
    end(sim, call, Observation::Fact(fact))
}

/// Records a promotion's state at its version.
fn note(sim: &Sim, promotion: &Promotion) {
    let noted = history(sim, &promotion.id, |history| history.record_version(promotion));
    if let Err(why) = noted {
        let id = &promotion.id;
        sim.trace.violate(format_args!("{id}: {why}"));
    }
}

/// Starts a read call on every promotion of this workload.
pub fn begin_reads(sim: &Sim) -> Vec<PendingCall> {
    let shared: Vec<PromotionId> = sim.histories().keys().cloned().collect();
    let begin_read = |promotion| begin(sim, promotion, Operation::Read);
    shared.iter().map(begin_read).collect()
}

/// Ends the calls from [`begin_reads`], using the state in `shards` as their responses.
pub fn end_reads(sim: &Sim, reads: Vec<PendingCall>, shards: &[Shard]) {
    for call in reads {
        match promotion_in(shards, &call.promotion) {
            Some(promotion) => end_seen(sim, call, promotion),
            None => end(sim, call, Observation::Fact(Fact::NotThere)),
        };
    }
}

fn promotion_in<'s>(shards: &'s [Shard], promotion: &PromotionId) -> Option<&'s Promotion> {
    shards[usize::from(shard_of(promotion).0)].promotion(promotion)
}

/// Records the promotion versions that a committed record produced. `shard` must have just applied
/// it.
pub fn note_applied(sim: &Sim, shard: &Shard, record: &FlowRecord) {
    let shared: Vec<PromotionId> = sim.histories().keys().cloned().collect();
    let concerned = shared.iter().filter(|id| record.concerns_promotion(id));
    let made = concerned.filter_map(|id| shard.promotion(id));
    made.for_each(|promotion| note(sim, promotion));
}

/// Records the state of this workload's promotions in `shards`.
pub fn note_all(sim: &Sim, shards: &[Shard]) {
    let shared: Vec<PromotionId> = sim.histories().keys().cloned().collect();
    let there = shared.iter().filter_map(|id| promotion_in(shards, id));
    there.for_each(|promotion| note(sim, promotion));
}

/// Checks every promotion's history against the final state.
pub fn check(sim: &Sim, shards: &[Shard]) -> Result<(), String> {
    note_all(sim, shards);
    let shared: Vec<PromotionId> = sim.histories().keys().cloned().collect();
    for id in shared {
        let last = promotion_in(shards, &id).map_or(0, |promotion| promotion.version);
        let checked = history(sim, &id, |history| history.check(last));
        checked.map_err(|why| format!("{id}: {why}"))?;
    }
    Ok(())
}
