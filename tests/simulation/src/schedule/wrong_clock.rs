//! The leader's wall clock is wrong by days. A node distrusts a clock jump only for a limited time,
//! and the clock stays wrong for longer than that. Then all machines lose power. The same node
//! becomes leader again as soon as it restarts, with its clock still wrong.

use std::sync::Arc;
use std::time::Duration;

use qiang_api::cluster_config::ClusterConfig;
use qiang_engine::command::Code;
use qiang_engine::order::OrderState;
use qiang_engine::promotion::Terms;
use qiang_engine::routing::shard_of;
use qiang_engine::{Answer, Command, PromotionId, Refusal, UnixMs};
use qiang_raft::CLOCK_JUMP_ACCEPTED_AFTER;
use qiang_raft::{ListKind, only_result};
use tokio::time::{Instant, sleep};

use super::{Leader, SOLD_WITHIN, active_leader, grab};
use crate::checks::invariants::InvariantChecker;
use crate::environment::machine::{Process, any_speed};
use crate::scenario::settle;
use crate::sim::Sim;
use crate::workloads::buyers::{order_id, promotion_command};

const DAY_MS: u64 = 86_400_000;

/// Runs the schedule.
pub async fn play(seed: u64) -> Result<(), String> {
    let schedule = async |sim: &Arc<Sim>| {
        let now = sim.clocks().now();
        let today = create(sim, "today", now.0, now.0 + DAY_MS).await?;
        let later = create(sim, "later", now.0 + DAY_MS, now.0 + 9 * DAY_MS).await?;
        let leader = Leader::of(sim, &today).await?;
        disable_outage_hold(&leader.process).await?;

        let days = if seed.is_multiple_of(4) { -4 } else { 4 };
        sim.set_clock(leader.id, days * DAY_MS.cast_signed());
        sleep(CLOCK_JUMP_ACCEPTED_AFTER + Duration::from_secs(1)).await;
        check_uses_true_time(sim, &leader.process, [&today, &later], "before").await?;

        for id in sim.machines() {
            sim.crash(id);
        }
        sim.start(leader.id, false).await;
        sleep(Duration::from_secs(3)).await;

        // The others can reach only the old leader, so no other node can be elected.
        let mut others = sim.machines();
        others.retain(|id| *id != leader.id);
        for &id in &others {
            for &other in &others {
                sim.net.cut(id, other);
            }
            sim.start(id, false).await;
        }

        let until = Instant::now() + 3 * SOLD_WITHIN;
        let (_, process) = loop {
            match active_leader(sim, &today, None) {
                Some(active_leader) => break active_leader,
                None if Instant::now() < until => sleep(Duration::from_millis(1)).await,
                None => return Err("no leader accepts writes".to_owned()),
            }
        };
        check_uses_true_time(sim, &process, [&today, &later], "after").await?;

        sim.net.heal();
        settle(sim, &mut InvariantChecker::default()).await
    };

    super::play(seed, |_| any_speed(), schedule).await
}

/// A hold after the power cut would hide an early expiry.
async fn disable_outage_hold(process: &Process) -> Result<(), String> {
    let config = ClusterConfig { outage_hold_ms_max: 0, ..ClusterConfig::default() };
    let service = process.service.clone();
    let put = async move { service.put_config(0, config, None).await };
    let put = process.life.spawn(put).await.expect("it is not killed");
    put.map(drop).map_err(|refusal| format!("{refusal:?}"))
}

async fn create(sim: &Arc<Sim>, id: &str, from: u64, to: u64) -> Result<PromotionId, String> {
    let promotion_id = PromotionId::new(id).expect("an id");
    let terms =
        Terms { starts_at: Some(UnixMs(from)), ends_at: Some(UnixMs(to)), ..Terms::default() };
    let create = Command::CreatePromotion {
        promotion_id: promotion_id.clone(),
        quantity: 10,
        terms: Box::new(terms),
    };
    match promotion_command(sim, &promotion_id, create).await {
        Some(Ok(_)) => Ok(promotion_id),
        other => Err(format!("{id} was not created: {other:?}")),
    }
}

/// Checks that today's promotion sells with the normal payment deadline and still holds its first
/// order, and that the later promotion has not started.
async fn check_uses_true_time(
    sim: &Sim,
    process: &Process,
    [today, later]: [&PromotionId; 2],
    order: &str,
) -> Result<(), String> {
    let pay_by = grab(process, today, order).await?.pay_by;
    let usual = sim.clocks().now().0 + Terms::default().payment_timeout_ms;
    if pay_by.0.abs_diff(usual) > 3_000 {
        return Err(format!("{order} is to be paid by {pay_by:?}, not {usual}"));
    }
    match grab(process, later, "too-early").await {
        Err(why) if why.contains(&format!("{:?}", Code::NotStarted)) => {}
        other => return Err(format!("a day before its start: {other:?}")),
    }
    match read_first(process, today).await {
        Ok(Answer::Order(first)) if first.state == OrderState::Held => Ok(()),
        other => Err(format!("the first order is not held any more: {other:?}")),
    }
}

async fn read_first(process: &Process, promotion: &PromotionId) -> Result<Answer, Refusal> {
    let read = Command::GetOrder { order_id: order_id("first"), promotion_hint: None };
    let (node, shard) = (process.node.clone(), shard_of(promotion));
    let request = async move {
        let deadline = Instant::now() + SOLD_WITHIN;
        only_result(node.execute(ListKind::Shard(shard), [read], deadline).await)
    };
    process.life.spawn(request).await.expect("it is not killed")
}
