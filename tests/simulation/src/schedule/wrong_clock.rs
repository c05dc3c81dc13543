//! The leader's wall clock is wrong by days, for longer than a node distrusts a clock jump. Then
//! all machines lose power, and the same node leads again as soon as it restarts, with its clock
//! still wrong.

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::command::Code;
use qiang_engine::order::OrderState;
use qiang_engine::promotion::Terms;
use qiang_engine::routing::shard_of;
use qiang_engine::{Answer, Command, PromotionId, Refusal, UnixMs};
use qiang_raft::CLOCK_JUMP_ACCEPTED_AFTER;
use tokio::time::{Instant, sleep};

use super::{Leader, SOLD_WITHIN, decider, grab};
use crate::buyers::{ask_of_promotion, order_id};
use crate::judge::Judge;
use crate::machine::{Process, any_speed};
use crate::story::{Stage, settle};

const DAY_MS: u64 = 86_400_000;

/// Runs the schedule.
pub async fn play(seed: u64) -> Result<(), String> {
    let schedule = async |stage: &Arc<Stage>| {
        let now = stage.clocks().now();
        let today = create(stage, "today", now.0, now.0 + DAY_MS).await?;
        let later = create(stage, "later", now.0 + DAY_MS, now.0 + 9 * DAY_MS).await?;
        let leader = Leader::of(stage, &today).await?;
        let days = if seed.is_multiple_of(4) { -4 } else { 4 };
        stage.set_clock(leader.id, days * DAY_MS.cast_signed());
        sleep(CLOCK_JUMP_ACCEPTED_AFTER + Duration::from_secs(1)).await;
        goes_by_the_true_time(stage, &leader.process, [&today, &later], "before").await?;

        for id in stage.machines() {
            stage.crash(id);
        }
        stage.start(leader.id, false).await;
        sleep(Duration::from_secs(3)).await;
        // The others can reach only the old leader, so no other node can be elected.
        let mut others = stage.machines();
        others.retain(|id| *id != leader.id);
        for &id in &others {
            for &other in &others {
                stage.net.cut(id, other);
            }
            stage.start(id, false).await;
        }
        let until = Instant::now() + 3 * SOLD_WITHIN;
        let (_, process) = loop {
            match decider(stage, &today, None) {
                Some(decider) => break decider,
                None if Instant::now() < until => sleep(Duration::from_millis(1)).await,
                None => return Err("nobody decides".to_owned()),
            }
        };
        goes_by_the_true_time(stage, &process, [&today, &later], "after").await?;
        stage.net.heal();
        settle(stage, &mut Judge::default()).await
    };
    super::play(seed, |_| any_speed(), schedule).await
}

async fn create(stage: &Arc<Stage>, id: &str, from: u64, to: u64) -> Result<PromotionId, String> {
    let promotion_id = PromotionId::new(id).expect("an id");
    let terms = Terms {
        starts_at: Some(UnixMs(from)),
        ends_at: Some(UnixMs(to)),
        ..Terms::default()
    };
    let create = Command::CreatePromotion {
        promotion_id: promotion_id.clone(),
        quantity: 10,
        terms: Box::new(terms),
    };
    match ask_of_promotion(stage, &promotion_id, create).await {
        Some(Ok(_)) => Ok(promotion_id),
        other => Err(format!("{id} was not created: {other:?}")),
    }
}

/// Checks that today's promotion sells with the normal payment deadline and still holds its first
/// order, and that the later promotion has not started.
async fn goes_by_the_true_time(
    stage: &Stage,
    process: &Process,
    [today, later]: [&PromotionId; 2],
    order: &str,
) -> Result<(), String> {
    let pay_by = grab(process, today, order).await?.pay_by;
    let usual = stage.clocks().now().0 + Terms::default().payment_timeout_ms;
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
    let read = Command::GetOrder {
        order_id: order_id("first"),
        lead: None,
    };
    let (node, shard) = (process.node.clone(), shard_of(promotion));
    let asking = async move {
        node.execute(shard, read, Instant::now() + SOLD_WITHIN)
            .await
    };
    process.life.spawn(asking).await.expect("it is not killed")
}
