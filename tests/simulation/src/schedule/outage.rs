//! Sales stop, and payment deadlines pass meanwhile. The cause depends on the seed: a power cut, a
//! cut between the data centres, the loss of the data centre without the leader, hanging disks
//! there, or a pause of all nodes. Soon after sales have resumed, the leader fails.
//!
//! Invariant: no order expires during an outage or for as long again afterwards, whichever node
//! leads. Then the unpaid orders expire. A leader transfer and an election hold nothing.

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::order::OrderState;
use qiang_engine::promotion::Terms;
use qiang_engine::routing::shard_of;
use qiang_engine::{Answer, Command, PromotionId};
use qiang_raft::{ListKind, only_result};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Leader, SOLD_WITHIN, active_leader, grab, transfer_leadership};
use crate::checks::invariants::InvariantChecker;
use crate::environment::machine::any_speed;
use crate::scenario::settle;
use crate::sim::Sim;
use crate::workloads::buyers::{order_id, promotion_command};

const PAY_WITHIN_MS: u64 = 2_000;
const OUTAGE: Duration = Duration::from_secs(10);

/// How much a hold may differ from the outage. It includes the elections, and the age of the files
/// that say when the cluster last served.
const SHORTER_BY_MAX: Duration = Duration::from_secs(1);
const LONGER_BY_MAX: Duration = Duration::from_secs(6);

/// Runs the schedule.
pub async fn play(seed: u64) -> Result<(), String> {
    let schedule = async |sim: &Arc<Sim>| {
        let promotion = create(sim).await?;
        let leader = Leader::of(sim, &sim.offers[1].id).await?;
        transfer_leadership(&leader.process, if leader.id == 1 { 2 } else { 1 }).await?;
        settle(sim, &mut InvariantChecker::default()).await?;
        fail_over(sim, &promotion).await?;
        let mut processes = sim.processes().into_iter();
        if let Some(hold) = processes.find_map(|(_, process)| process.node.expiry_hold()) {
            return Err(format!("there was no outage, but expiry is held: {hold:?}"));
        }

        let (id, process) = active_leader(sim, &promotion, None).ok_or("no leader")?;
        grab(&process, &promotion, "overdue").await?;
        interrupt(sim, seed, id).await;
        let ended_at = Instant::now();
        settle(sim, &mut InvariantChecker::default()).await?;
        sleep(Duration::from_millis(500)).await;
        fail_over(sim, &promotion).await?;
        sleep_until(ended_at + OUTAGE - SHORTER_BY_MAX).await;
        match state(sim, &promotion).await? {
            OrderState::Held => {}
            other => return Err(format!("during the hold, the order is {other:?}")),
        }
        sleep_until(ended_at + OUTAGE + LONGER_BY_MAX).await;
        match state(sim, &promotion).await? {
            OrderState::Returned { .. } => Ok(()),
            other => Err(format!("after the hold, the order is {other:?}")),
        }
    };
    super::play(seed, |_| any_speed(), schedule).await
}

/// Stops sales for [`OUTAGE`].
async fn interrupt(sim: &Arc<Sim>, seed: u64, leader: u64) {
    let all = sim.machines();
    // Nodes 1 and 2 are in one data centre.
    let is_near = |id: &u64| (*id <= 2) == (leader <= 2);
    let (near, far): (Vec<u64>, Vec<u64>) = all.iter().copied().partition(is_near);

    match seed % 5 {
        0 => restart_after_outage(sim, &all).await,
        1 => restart_after_outage(sim, &far).await,
        2 => {
            for &one in &near {
                for &other in &far {
                    sim.net.cut(one, other);
                    sim.net.cut(other, one);
                }
            }
            sleep(OUTAGE).await;
            sim.net.heal();
        }
        3 => hang_disks(sim, &far, leader).await,
        _ => {
            let processes = sim.processes();
            for (_, process) in &processes {
                process.life.pause();
            }
            sleep(OUTAGE).await;
            for (_, process) in &processes {
                process.life.resume();
            }
        }
    }
}

/// The machines keep responding, but their next sync takes as long as the outage.
async fn hang_disks(sim: &Arc<Sim>, machines: &[u64], leader: u64) {
    for &id in machines {
        sim.stall_disk(id, OUTAGE);
    }
    let process = sim.process(leader).expect("the leader runs");
    let promotion = sim.offers[1].id.clone();
    tokio::spawn(async move { grab(&process, &promotion, "stalled").await });
    sleep(OUTAGE / 2).await;
    for &id in machines {
        sim.stall_disk(id, Duration::ZERO);
    }
    sleep(OUTAGE / 2).await;
}

async fn restart_after_outage(sim: &Arc<Sim>, machines: &[u64]) {
    for &id in machines {
        sim.crash(id);
    }
    sleep(OUTAGE).await;
    for &id in machines {
        sim.start(id, false).await;
    }
}

/// Crashes the leader, and starts it again once another node leads.
async fn fail_over(sim: &Arc<Sim>, promotion: &PromotionId) -> Result<(), String> {
    let id = wait_for_leader(sim, promotion).await?;
    sim.crash(id);
    wait_for_leader(sim, promotion).await?;
    sim.start(id, false).await;
    settle(sim, &mut InvariantChecker::default()).await
}

async fn wait_for_leader(sim: &Sim, promotion: &PromotionId) -> Result<u64, String> {
    let until = Instant::now() + SOLD_WITHIN;
    while Instant::now() < until {
        if let Some((id, _)) = active_leader(sim, promotion, None) {
            return Ok(id);
        }
        sleep(Duration::from_millis(10)).await;
    }
    Err("no leader accepts writes".to_owned())
}

async fn create(sim: &Arc<Sim>) -> Result<PromotionId, String> {
    let promotion_id = PromotionId::new("brief").expect("an id");
    let terms = Terms { payment_timeout_ms: PAY_WITHIN_MS, ..Terms::default() };
    let create = Command::CreatePromotion {
        promotion_id: promotion_id.clone(),
        quantity: 10,
        terms: Box::new(terms),
    };
    match promotion_command(sim, &promotion_id, create).await {
        Some(Ok(_)) => Ok(promotion_id),
        other => Err(format!("the promotion was not created: {other:?}")),
    }
}

async fn state(sim: &Sim, promotion: &PromotionId) -> Result<OrderState, String> {
    let read = Command::GetOrder { order_id: order_id("overdue"), promotion_hint: None };
    let process = sim.process(1).ok_or("node 1 does not run")?;
    let node = process.node.clone();
    let shard = shard_of(promotion);
    let deadline = Instant::now() + SOLD_WITHIN;
    let request =
        async move { only_result(node.execute(ListKind::Shard(shard), [read], deadline).await) };
    match process.life.spawn(request).await.expect("it is not killed") {
        Ok(Answer::Order(order)) => Ok(order.state),
        other => Err(format!("the order cannot be read: {other:?}")),
    }
}
