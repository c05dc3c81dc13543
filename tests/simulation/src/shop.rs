//! A workload in which admins add stock to their own promotion and change the cluster
//! configuration, through random nodes.
//!
//! Invariant: an addition takes effect once if it was acknowledged, at most once if its outcome is
//! unknown, and never if it was rejected. Only one update of each configuration version succeeds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::command::PromotionChange;
use qiang_engine::promotion::{PromotionView, Terms};
use qiang_engine::{Command, PromotionId, Refusal};
use qiang_raft::runtime::Random;
use qiang_server::service::{ConfigRefusal, ConfigVersion, Service};
use qiang_server::settings::cluster_config::ClusterConfig;
use rand::RngExt;
use tokio::time::sleep;

use crate::buyers::{ask, ask_of_promotion};
use crate::story::Stage;

/// The number of concurrent admins.
pub const SHOPS: u32 = 2;

/// Additions per admin. Each adds a different power of two, so that the sum shows which ones took
/// effect. The total stays below the maximum stock of a promotion.
const ADDITIONS: u32 = 28;

/// The maximum pause between two changes.
const CHANGES_EVERY_MS: u64 = 1_200;

/// The results that the admins have observed.
#[derive(Debug, Default)]
pub struct Ledger {
    additions: BTreeMap<u32, Additions>,
    /// For each acknowledged configuration version, the unique number that it contains.
    versions: BTreeMap<u64, u32>,
}

/// One admin's additions, with one bit for each.
#[derive(Debug, Default, Clone, Copy)]
struct Additions {
    done: u64,
    in_doubt: u64,
}

impl Additions {
    /// Whether this total is consistent with the observed results.
    fn explain(self, added: i64) -> bool {
        u64::try_from(added).is_ok_and(|added| {
            added & self.done == self.done && added & !(self.done | self.in_doubt) == 0
        })
    }
}

/// The promotion of one admin.
fn promotion(shop: u32) -> PromotionId {
    PromotionId::new(&format!("S{shop}")).expect("an id")
}

/// Runs one admin until the workloads stop.
pub async fn run(stage: Arc<Stage>, shop: u32) {
    while !stage.is_quiet() && !create(&stage, shop).await {}
    for addition in 0..ADDITIONS {
        if stage.is_quiet() {
            return;
        }
        sleep(Duration::from_millis(
            Random.random_range(1..CHANGES_EVERY_MS),
        ))
        .await;
        add(&stage, shop, 1 << addition).await;
        configure(&stage, shop * ADDITIONS + addition + 1).await;
        look(&stage, shop).await;
    }
}

/// Creates the promotion. Returns whether that succeeded.
async fn create(stage: &Arc<Stage>, shop: u32) -> bool {
    let create = Command::CreatePromotion {
        promotion_id: promotion(shop),
        quantity: 0,
        terms: Box::new(Terms::default()),
    };
    matches!(
        ask_of_promotion(stage, &promotion(shop), create).await,
        Some(Ok(_))
    )
}

async fn add(stage: &Arc<Stage>, shop: u32, units: u64) {
    let known = |note: fn(&mut Additions, u64)| {
        note(stage.ledger().additions.entry(shop).or_default(), units);
    };
    known(|additions, units| additions.in_doubt |= units);
    let change = PromotionChange {
        add_quantity: Some(i64::try_from(units).expect("less than a promotion may have")),
        ..PromotionChange::default()
    };
    let change = Command::ChangePromotion {
        promotion_id: promotion(shop),
        change: Box::new(change),
    };
    let answer = ask_of_promotion(stage, &promotion(shop), change).await;
    let told = match &answer {
        Some(Ok(_)) => {
            known(|additions, units| additions.done |= units);
            "ok"
        }
        Some(Err(Refusal::Rejected(_) | Refusal::Unavailable | Refusal::Overloaded)) => {
            known(|additions, units| additions.in_doubt &= !units);
            "refused"
        }
        Some(Err(Refusal::OutcomeUnknown)) | None => "unknown",
    };
    let trace = &stage.trace;
    trace.note(format_args!("shop {shop} adds {units} -> {told}"));
    judge_view(stage, shop, answer);
}

/// Reads the promotion. The read must reflect every acknowledged addition.
async fn look(stage: &Arc<Stage>, shop: u32) {
    let read = Command::GetPromotion {
        promotion_id: promotion(shop),
    };
    let answer = ask_of_promotion(stage, &promotion(shop), read).await;
    judge_view(stage, shop, answer);
}

fn judge_view(stage: &Stage, shop: u32, answer: Option<Result<PromotionView, Refusal>>) {
    if let Some(Ok(view)) = answer
        && let Err(why) = judge_added(stage, shop, view.promotion.counters.added)
    {
        stage.trace.violate(why);
    }
}

fn judge_added(stage: &Stage, shop: u32, added: i64) -> Result<(), String> {
    let additions = stage.ledger().additions.get(&shop).copied();
    let additions = additions.unwrap_or_default();
    if additions.explain(added) {
        Ok(())
    } else {
        Err(format!("shop {shop}: {added} were added; {additions:?}"))
    }
}

/// Replaces the configuration that a random node has with one that contains this unique number.
async fn configure(stage: &Arc<Stage>, number: u32) {
    let document = ClusterConfig {
        grab_concurrency: number,
        ..stage.retention.config()
    };
    let put = move |service: Service| async move {
        let known = service.config().version;
        service.put_config(known, document).await
    };
    let answer = ask(stage, put).await;
    let told = match &answer {
        Some(Ok(put)) => format!("ok {}", put.version),
        Some(Err(ConfigRefusal::Conflict { .. })) => "conflict".to_owned(),
        Some(Err(ConfigRefusal::Unavailable)) => "refused".to_owned(),
        Some(Err(ConfigRefusal::OutcomeUnknown)) | None => "unknown".to_owned(),
    };
    let trace = &stage.trace;
    trace.note(format_args!("config {number} -> {told}"));
    if let Some(Ok(ConfigVersion { version, .. })) = answer
        && let Some(other) = stage.ledger().versions.insert(version, number)
    {
        trace.violate(format_args!(
            "configurations {other} and {number} were both told to be version {version}"
        ));
    }
}

/// Checks the observed results against the final state: the stock added to each promotion, and
/// every member's configuration history.
pub fn judge(stage: &Stage, added: impl Fn(&PromotionId) -> Option<i64>) -> Result<(), String> {
    for shop in 0..SHOPS {
        let added = added(&promotion(shop));
        judge_added(stage, shop, added.unwrap_or_default())?;
    }
    let versions = stage.ledger().versions.clone();
    for (id, process) in stage.members() {
        let history = process.service.config_history();
        for (version, number) in &versions {
            let kept = history.iter().find(|kept| kept.version == *version);
            let kept = kept.map(|kept| kept.document.grab_concurrency);
            if kept != Some(*number) {
                return Err(format!(
                    "node {id}: version {version} of the configuration is {kept:?}, and was told to be {number}"
                ));
            }
        }
    }
    Ok(())
}
