//! A workload of concurrent edits. Three editors change one promotion without coordination, until
//! one deletes it and they move to a new one. Half of these teams also get buyers. The other half
//! do not, so that their remaining stock is predictable.
//!
//! Invariant: every request about such a promotion is recorded in its history, before it is sent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{join, join_all};
use qiang_engine::command::{Code, PromotionChange};
use qiang_engine::promotion::{Limits, Promotion, PromotionView};
use qiang_engine::record::Record;
use qiang_engine::routing::shard_of;
use qiang_engine::shard::Shard;
use qiang_engine::{Command, PromotionId, Refusal};
use qiang_raft::StaleRead;
use qiang_raft::runtime::Random;
use qiang_server::service::Service;
use rand::RngExt;
use tokio::time::sleep;

use crate::buyers::{answer_to_grab, ask, ask_of_promotion, cancel};
use crate::crowd::come_one_by_one;
use crate::story::Stage;
use crate::versions::{Change, Fact, History, Question, Told, price, title};

/// The number of teams, and of editors per team.
pub const FIRMS: u32 = 2;
const PARTNERS: u32 = 3;

/// The initial stock. With buyers, it never runs out. Without buyers, it is small enough that some
/// removals of stock are rejected.
const MANY: u64 = 1_000_000;
const FEW: u64 = 50;

/// The maximum pause between an editor's requests, and between two buyers.
const ASKS_EVERY_MS: u64 = 250;
const COMES_EVERY_MS: u64 = 80;

/// The maximum number of concurrent requests per editor.
const AT_ONCE_MAX: u32 = 3;

/// One in this many requests deletes the promotion.
const DELETES_ONE_IN: u32 = 400;

/// One in this many buyers does a stale read first.
const LOOKS_FIRST_ONE_IN: u32 = 2;

/// The maximum quantity of an order.
const UNITS_MAX: u32 = 3;

/// The request history of each promotion.
pub type Histories = BTreeMap<PromotionId, History>;

/// A promotion that a team edits.
struct Kept {
    promotion: PromotionId,
    units: u64,
    /// Whether all editors have finished with it.
    is_left: AtomicBool,
}

/// Runs one team until the workloads stop. It creates a new promotion after each deletion.
pub async fn run(stage: Arc<Stage>, firm: u32) {
    let people = firm.is_multiple_of(2);
    for number in 0.. {
        if stage.is_quiet() {
            return;
        }
        let kept = Arc::new(Kept {
            promotion: PromotionId::new(&format!("F{firm}-{number}")).expect("an id"),
            units: if people { MANY } else { FEW },
            is_left: AtomicBool::new(false),
        });
        let history = History::new(kept.units);
        stage.histories().insert(kept.promotion.clone(), history);
        let keeping = async {
            join_all((0..PARTNERS).map(|_| keep(&stage, &kept))).await;
            kept.is_left.store(true, Ordering::Relaxed);
        };
        if people {
            join(keeping, people_come(&stage, &kept)).await;
        } else {
            keeping.await;
        }
    }
}

/// Runs one editor until it sees that the promotion is deleted.
async fn keep(stage: &Arc<Stage>, kept: &Kept) {
    change(stage, kept, Change::Create).await;
    while !stage.is_quiet() {
        sleep(Duration::from_millis(Random.random_range(1..ASKS_EVERY_MS))).await;
        let at_once = 0..Random.random_range(1..=AT_ONCE_MAX);
        let told = join_all(at_once.map(|_| ask_something(stage, kept))).await;
        if told.contains(&Told::Fact(Fact::Deleted)) {
            return;
        }
    }
}

async fn ask_something(stage: &Arc<Stage>, kept: &Kept) -> Told {
    // A history covers one promotion. If that were purged, an editor would create a new one with
    // the same id.
    if Random.random_range(0..DELETES_ONE_IN) == 0 && !stage.retention.is_short() {
        stage.doom(&kept.promotion);
        return change(stage, kept, Change::Delete).await;
    }
    let number = history(stage, &kept.promotion, History::number);
    let more = i64::try_from(number).expect("partners ask few things");
    let limit = [None, Some(1), Some(2)][Random.random_range(0..3)];
    let wish = match Random.random_range(0..10) {
        0 | 1 => return read(stage, kept).await,
        2 => return read_stale(stage, kept).await,
        3 => Change::Create,
        4 | 5 => Change::Stop(Random.random_range(0..2) == 0),
        6 => Change::LimitOrders(limit),
        7 => Change::Name(number),
        8 => Change::Add(-more),
        _ => Change::Add(more),
    };
    change(stage, kept, wish).await
}

async fn change(stage: &Arc<Stage>, kept: &Kept, change: Change) -> Told {
    let expected = expected_version(stage, kept, &change);
    let command = command(kept, &change, expected);
    let call = begin(stage, &kept.promotion, Question::Change(change));
    let answer = ask_of_promotion(stage, &kept.promotion, command).await;
    if let (Some(expected), Some(Ok(view))) = (expected, &answer)
        && view.promotion.version != expected + 1
    {
        let (id, version) = (&kept.promotion, view.promotion.version);
        stage.trace.violate(format_args!(
            "{id}: a change of version {expected} made version {version}"
        ));
    }
    end_view(stage, call, answer)
}

/// Makes some stock changes conditional on the last version that any client has seen.
fn expected_version(stage: &Stage, kept: &Kept, change: &Change) -> Option<u64> {
    let is_careful = matches!(change, Change::Add(_)) && Random.random_range(0..2) == 0;
    let latest = is_careful.then(|| history(stage, &kept.promotion, |history| history.latest()));
    latest.flatten()
}

async fn read(stage: &Arc<Stage>, kept: &Kept) -> Told {
    let promotion_id = kept.promotion.clone();
    let call = begin(stage, &kept.promotion, Question::Read);
    let read = Command::GetPromotion { promotion_id };
    let answer = ask_of_promotion(stage, &kept.promotion, read).await;
    end_view(stage, call, answer)
}

/// Does a stale read on a random replica.
async fn read_stale(stage: &Arc<Stage>, kept: &Kept) -> Told {
    let id = kept.promotion.clone();
    let call = begin(stage, &kept.promotion, Question::StaleRead);
    let read = move |service: Service| async move { service.node().stale_promotion(&id).await };
    match ask(stage, read).await.flatten() {
        Some(StaleRead {
            promotion: Some(promotion),
            ..
        }) => end_seen(stage, call, &promotion),
        // The replica may not have the promotion yet.
        _ => end(stage, call, Told::Nothing),
    }
}

fn command(kept: &Kept, change: &Change, expected_version: Option<u64>) -> Command {
    let promotion_id = kept.promotion.clone();
    let change = match change {
        Change::Create => {
            return Command::CreatePromotion {
                promotion_id,
                quantity: kept.units,
                terms: Box::default(),
            };
        }
        Change::Stop(stopped) => {
            return Command::StopPromotion {
                promotion_id,
                stopped: *stopped,
            };
        }
        Change::Delete => return Command::DeletePromotion { promotion_id },
        Change::Name(number) => PromotionChange {
            title: Some(title(*number)),
            price: Some(Some(price(*number))),
            ..PromotionChange::default()
        },
        Change::LimitOrders(per_order) => PromotionChange {
            limits: Some(Limits {
                per_order: *per_order,
                ..Limits::default()
            }),
            ..PromotionChange::default()
        },
        Change::Add(units) => PromotionChange {
            add_quantity: Some(*units),
            expected_version,
            ..PromotionChange::default()
        },
    };
    Command::ChangePromotion {
        promotion_id,
        change: Box::new(change),
    }
}

/// Sends buyers to a promotion until its editors have finished.
async fn people_come(stage: &Arc<Stage>, kept: &Arc<Kept>) {
    let visitor = |number| {
        let order = format!("f-{}-{number}", kept.promotion);
        visit(stage.clone(), kept.clone(), order)
    };
    come_one_by_one(
        COMES_EVERY_MS,
        || kept.is_left.load(Ordering::Relaxed),
        visitor,
    )
    .await;
}

async fn visit(stage: Arc<Stage>, kept: Arc<Kept>, order: String) {
    let units = Random.random_range(1..=UNITS_MAX);
    stage.write(&order, |told| {
        told.items.push((kept.promotion.clone(), units));
    });
    // Some buyers act on a stale read. The node that gets their grab may be further behind.
    if Random.random_range(0..LOOKS_FIRST_ONE_IN) == 0 {
        read_stale(&stage, &kept).await;
    }
    let call = begin(&stage, &kept.promotion, Question::Read);
    let answer = answer_to_grab(&stage, &order).await;
    match &answer {
        Some(Ok(_)) => end(&stage, call, Told::Fact(Fact::Sells(units))),
        Some(Err(refusal)) => end_refused(&stage, call, refusal, units),
        None => end(&stage, call, Told::Nothing),
    };
    if matches!(answer, Some(Ok(_))) && Random.random_range(0..2) == 0 {
        cancel(&stage, &order).await;
    }
}

/// A call in flight.
pub struct Call {
    promotion: PromotionId,
    number: usize,
}

fn history<T>(stage: &Stage, promotion: &PromotionId, note: impl FnOnce(&mut History) -> T) -> T {
    let mut histories = stage.histories();
    note(histories.get_mut(promotion).expect("partners keep it"))
}

fn begin(stage: &Stage, promotion: &PromotionId, question: Question) -> Call {
    let promotion = promotion.clone();
    let number = history(stage, &promotion, |history| history.begin(question));
    Call { promotion, number }
}

fn end(stage: &Stage, call: Call, told: Told) -> Told {
    let Call { promotion, number } = call;
    history(stage, &promotion, |history| {
        let question = history.end(number, told);
        let trace = &stage.trace;
        trace.note(format_args!("{promotion}: {question:?} -> {told:?}"));
    });
    told
}

fn end_seen(stage: &Stage, call: Call, seen: &Promotion) -> Told {
    note(stage, seen);
    end(stage, call, Told::Version(seen.version))
}

fn end_view(stage: &Stage, call: Call, answer: Option<Result<PromotionView, Refusal>>) -> Told {
    match answer {
        Some(Ok(view)) => end_seen(stage, call, &view.promotion),
        Some(Err(refusal)) => end_refused(stage, call, &refusal, 0),
        None => end(stage, call, Told::Nothing),
    }
}

/// Ends a call that was rejected. `units` is the quantity if the call was a grab.
fn end_refused(stage: &Stage, call: Call, refusal: &Refusal, units: u32) -> Told {
    let code = match refusal {
        Refusal::OutcomeUnknown => return end(stage, call, Told::Nothing),
        Refusal::Unavailable | Refusal::Overloaded => return end(stage, call, Told::Refused),
        Refusal::Rejected(rejection) => rejection.code,
    };
    let fact = match code {
        Code::VersionConflict { .. } => return end(stage, call, Told::Refused),
        Code::PromotionNotFound => Fact::NotThere,
        Code::Deleted => Fact::Deleted,
        Code::Stopped => Fact::Stopped,
        Code::OrderLimit => Fact::Limits(units),
        Code::InsufficientRemaining { remaining } => Fact::Remains(remaining),
        _ => {
            let promotion = &call.promotion;
            let trace = &stage.trace;
            trace.violate(format_args!("{promotion} cannot be refused with {code:?}"));
            return end(stage, call, Told::Refused);
        }
    };
    end(stage, call, Told::Fact(fact))
}

/// Records a promotion's state at its version.
fn note(stage: &Stage, promotion: &Promotion) {
    let noted = history(stage, &promotion.id, |history| history.is(promotion));
    if let Err(why) = noted {
        let id = &promotion.id;
        stage.trace.violate(format_args!("{id}: {why}"));
    }
}

/// Starts a read call on every promotion of this workload.
pub fn begin_looks(stage: &Stage) -> Vec<Call> {
    let kept: Vec<PromotionId> = stage.histories().keys().cloned().collect();
    let look = |promotion| begin(stage, promotion, Question::Read);
    kept.iter().map(look).collect()
}

/// Ends those calls with the state in `shards`.
pub fn end_looks(stage: &Stage, looks: Vec<Call>, shards: &[Shard]) {
    for call in looks {
        match kept_in(shards, &call.promotion) {
            Some(promotion) => end_seen(stage, call, promotion),
            None => end(stage, call, Told::Fact(Fact::NotThere)),
        };
    }
}

fn kept_in<'s>(shards: &'s [Shard], promotion: &PromotionId) -> Option<&'s Promotion> {
    shards[usize::from(shard_of(promotion).0)].promotion(promotion)
}

/// Records the promotion versions that a committed record produced. `shard` must have just applied
/// it.
pub fn note_applied(stage: &Stage, shard: &Shard, record: &Record) {
    let kept: Vec<PromotionId> = stage.histories().keys().cloned().collect();
    let concerned = kept.iter().filter(|id| record.concerns_promotion(id));
    let made = concerned.filter_map(|id| shard.promotion(id));
    made.for_each(|promotion| note(stage, promotion));
}

/// Records the state of this workload's promotions in `shards`.
pub fn note_all(stage: &Stage, shards: &[Shard]) {
    let kept: Vec<PromotionId> = stage.histories().keys().cloned().collect();
    let there = kept.iter().filter_map(|id| kept_in(shards, id));
    there.for_each(|promotion| note(stage, promotion));
}

/// Checks every promotion's history against the final state.
pub fn judge(stage: &Stage, shards: &[Shard]) -> Result<(), String> {
    note_all(stage, shards);
    let kept: Vec<PromotionId> = stage.histories().keys().cloned().collect();
    for id in kept {
        let last = kept_in(shards, &id).map_or(0, |promotion| promotion.version);
        let judged = history(stage, &id, |history| history.judge(last));
        judged.map_err(|why| format!("{id}: {why}"))?;
    }
    Ok(())
}
