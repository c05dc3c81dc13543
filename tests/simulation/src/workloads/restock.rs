//! A workload in which admins add stock to their own promotion and change the cluster
//! configuration, through random nodes.
//!
//! Invariant: an addition takes effect once if it was acknowledged, at most once if its outcome is
//! unknown, and never if it was rejected. Only one update of each configuration version succeeds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use qiang_api::cluster_config::ClusterConfig;
use qiang_engine::command::PromotionChange;
use qiang_engine::promotion::{PromotionView, Terms};
use qiang_engine::{Command, PromotionId, Refusal};
use qiang_node::service::{ConfigRefusal, DecodedConfig, Service};
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::sleep;

use crate::sim::Sim;
use crate::workloads::buyers::{call_any_node, promotion_command};

/// The number of concurrent admins.
pub const ADMINS: u32 = 2;

/// Additions per admin. Each adds a different power of two, so that the sum shows which ones took
/// effect. The total stays below the maximum stock of a promotion.
const ADDITIONS: u32 = 28;

/// The maximum pause between two changes.
const CHANGES_EVERY_MS: u64 = 1_200;

/// The results that the admins have observed.
#[derive(Debug, Default)]
pub struct RestockResults {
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
    fn allows(self, added: i64) -> bool {
        u64::try_from(added).is_ok_and(|added| {
            added & self.done == self.done && added & !(self.done | self.in_doubt) == 0
        })
    }
}

/// The promotion of one admin.
fn promotion(admin: u32) -> PromotionId {
    PromotionId::new(&format!("S{admin}")).expect("an id")
}

/// Runs one admin until the workloads stop.
pub async fn run(sim: Arc<Sim>, admin: u32) {
    while !sim.is_stopping() && !create(&sim, admin).await {}
    for addition in 0..ADDITIONS {
        if sim.is_stopping() {
            return;
        }
        sleep(Duration::from_millis(Random.random_range(1..CHANGES_EVERY_MS))).await;
        add(&sim, admin, 1 << addition).await;
        configure(&sim, admin * ADDITIONS + addition + 1).await;
        read_promotion(&sim, admin).await;
    }
}

/// Creates the promotion. Returns whether that succeeded.
async fn create(sim: &Arc<Sim>, admin: u32) -> bool {
    let create = Command::CreatePromotion {
        promotion_id: promotion(admin),
        quantity: 0,
        terms: Box::new(Terms::default()),
    };
    matches!(promotion_command(sim, &promotion(admin), create).await, Some(Ok(_)))
}

async fn add(sim: &Arc<Sim>, admin: u32, units: u64) {
    let known = |note: fn(&mut Additions, u64)| {
        note(sim.restock_results().additions.entry(admin).or_default(), units);
    };
    known(|additions, units| additions.in_doubt |= units);

    let change = PromotionChange {
        add_quantity: Some(i64::try_from(units).expect("less than a promotion may have")),
        ..PromotionChange::default()
    };
    let change =
        Command::ChangePromotion { promotion_id: promotion(admin), change: Box::new(change) };
    let response = promotion_command(sim, &promotion(admin), change).await;

    let observed = match &response {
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

    let trace = &sim.trace;
    trace.note(format_args!("admin {admin} adds {units} -> {observed}"));
    check_view(sim, admin, response);
}

/// Reads the promotion. The read must reflect every acknowledged addition.
async fn read_promotion(sim: &Arc<Sim>, admin: u32) {
    let read = Command::GetPromotion { promotion_id: promotion(admin) };
    let response = promotion_command(sim, &promotion(admin), read).await;
    check_view(sim, admin, response);
}

fn check_view(sim: &Sim, admin: u32, response: Option<Result<PromotionView, Refusal>>) {
    if let Some(Ok(view)) = response
        && let Err(why) = check_added(sim, admin, view.promotion.counters.added)
    {
        sim.trace.violate(why);
    }
}

fn check_added(sim: &Sim, admin: u32, added: i64) -> Result<(), String> {
    let additions = sim.restock_results().additions.get(&admin).copied();
    let additions = additions.unwrap_or_default();
    if additions.allows(added) {
        Ok(())
    } else {
        Err(format!("admin {admin}: {added} units were added, which contradicts {additions:?}"))
    }
}

/// Reads the configuration from a random node, and replaces it with one that contains the unique
/// `number`.
async fn configure(sim: &Arc<Sim>, number: u32) {
    let document = ClusterConfig { grab_concurrency: number, ..sim.retention.config() };
    let put = move |service: Service| async move {
        let known = service.config().version;
        service.put_config(known, document, Some("admin")).await
    };
    let response = call_any_node(sim, put).await;
    let observed = match &response {
        Some(Ok(put)) => format!("ok {}", put.version),
        Some(Err(ConfigRefusal::Conflict { .. })) => "conflict".to_owned(),
        Some(Err(ConfigRefusal::Unavailable)) => "refused".to_owned(),
        Some(Err(ConfigRefusal::OutcomeUnknown)) | None => "unknown".to_owned(),
    };
    let trace = &sim.trace;
    trace.note(format_args!("config {number} -> {observed}"));
    if let Some(Ok(DecodedConfig { version, .. })) = response
        && let Some(other) = sim.restock_results().versions.insert(version, number)
    {
        trace.violate(format_args!(
            "configurations {other} and {number} were both acknowledged as version {version}"
        ));
    }
}

/// Checks the observed results against the final state: the stock added to each promotion, and
/// every member's configuration history.
pub fn check(sim: &Sim, added: impl Fn(&PromotionId) -> Option<i64>) -> Result<(), String> {
    for admin in 0..ADMINS {
        let added = added(&promotion(admin));
        check_added(sim, admin, added.unwrap_or_default())?;
    }
    let versions = sim.restock_results().versions.clone();
    for (id, process) in sim.members() {
        let history = process.service.config_history();
        for (version, number) in &versions {
            let kept = history.iter().find(|kept| kept.version == *version);
            let kept = kept.map(|kept| kept.document.grab_concurrency);
            if kept != Some(*number) {
                return Err(format!(
                    "node {id}: version {version} of the configuration is {kept:?}, but {number} was acknowledged"
                ));
            }
        }
    }
    Ok(())
}
