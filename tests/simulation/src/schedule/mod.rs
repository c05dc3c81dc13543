//! Scripted scenarios, called schedules, that random faults would rarely produce:
//! - a leader that does not know that it has been replaced;
//! - a leader that falls silent while a grab is forwarded to it;
//! - a reachable leader that cannot commit;
//! - a leader that crashes while it serves the winners of a draw;
//! - a leader that returns after its removal;
//! - a transfer of the leadership to a follower that lags;
//! - a slow network that loses packets between the data centres;
//! - a pipeline whose first request is delayed;
//! - a voter that never returns;
//! - an outage during which payment deadlines pass;
//! - a clock that is wrong by days.
//!
//! Invariant: once a new leader has granted an order, the old leader never answers a read with the
//! state from before that grant.

pub mod delayed_acks;
#[cfg(test)]
mod delayed_submission;
pub mod distant_centres;
pub mod frozen_leader;
pub mod full_disk;
#[cfg(test)]
mod lagging_successor;
pub mod large_draw;
pub mod leader_transfer;
pub mod lost_voter;
pub mod outage;
pub mod removed_leader;
pub mod slow_clock;
#[cfg(test)]
mod tests;
pub mod wrong_clock;

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::command::{Grab, Granted};
use qiang_engine::order::Item;
use qiang_engine::promotion::Channel;
use qiang_engine::routing::shard_of;
use qiang_engine::{Command, Pin, PromotionId};
use qiang_raft::{ClusterChange, GroupStatus};
use tokio::time::{Instant, sleep, timeout};

use crate::environment::machine::Process;
use crate::environment::retention::Retention;
use crate::scenario::{create_offers, form, home};
use crate::sim::Sim;
use crate::trace::Trace;
use crate::workloads::buyers::{order_id, view_in};

/// Long enough for a message to arrive.
const DELIVERED_WITHIN: Duration = Duration::from_millis(8);

/// The timeout for a read on the old leader. With a lease, it responds immediately.
const READER_WAITS: Duration = Duration::from_millis(3);

/// The time from the leader's last message until a successor must have granted an order.
const SOLD_WITHIN: Duration = Duration::from_secs(2);

/// The leader that a schedule deposes, and the promotion that it reads.
struct Leader<'a> {
    id: u64,
    process: Process,
    promotion: &'a PromotionId,
}

/// Starts a cluster on machines with these clock speeds, and runs a schedule on it.
async fn play<T>(
    seed: u64,
    speed: impl Fn(u64) -> u64,
    schedule: impl AsyncFnOnce(&Arc<Sim>) -> Result<T, String>,
) -> Result<T, String> {
    let home = home();
    let sim = Sim::new(Trace::new(seed, home.path()), home.path(), Retention::long(), speed);
    let played = async {
        form(&sim).await?;
        create_offers(&sim).await?;
        schedule(&sim).await
    };
    let played = played.await;
    sim.crash_all();
    match sim.trace.violation() {
        Some(why) => Err(why),
        None => played,
    }
}

impl<'a> Leader<'a> {
    /// Finds the leader of a promotion's shard.
    async fn of(sim: &Sim, promotion: &'a PromotionId) -> Result<Self, String> {
        let somebody = sim.process(1).ok_or("node 1 does not run")?;
        grab(&somebody, promotion, "first").await?;
        let (id, process) =
            active_leader(sim, promotion, None).ok_or("no leader accepts writes")?;
        Ok(Leader { id, process, promotion })
    }

    /// All other running nodes.
    fn followers(&self, sim: &Sim) -> Vec<(u64, Process)> {
        let mut others = sim.processes();
        others.retain(|(id, _)| *id != self.id);
        others
    }

    fn status(&self) -> GroupStatus {
        status(&self.process, self.promotion)
    }

    /// Sends a grab to the new leader as soon as there is one, and then reads the stock from this
    /// old leader. `on_poll` is called on every poll and after each grant. Its argument says
    /// whether there is a new leader.
    async fn check_after_failover(
        &self,
        sim: &Sim,
        mut on_poll: impl FnMut(bool),
    ) -> Result<(), String> {
        let until = Instant::now() + SOLD_WITHIN;
        for number in 0.. {
            if Instant::now() >= until {
                break;
            }

            let successor = active_leader(sim, self.promotion, Some(self.id));
            on_poll(successor.is_some());
            let Some((_, successor)) = successor else {
                sleep(Duration::from_millis(1)).await;
                continue;
            };

            let order = format!("later-{number}");
            let Ok(sold) = grab(&successor, self.promotion, &order).await else {
                continue;
            };
            on_poll(true);

            let (remaining, id) = (sold.items[0].remaining, self.id);
            let observed = remaining_by(&self.process, self.promotion).await;
            if observed.is_some_and(|observed| observed > remaining) {
                return Err(format!(
                    "{remaining} remain, but the deposed leader {id} reports {observed:?}"
                ));
            }
        }

        let succeeded = active_leader(sim, self.promotion, Some(self.id)).is_some();
        succeeded.then_some(()).ok_or("no successor was elected".to_owned())
    }
}

/// Asks `process` to transfer the leadership to `node_id`.
async fn transfer_leadership(process: &Process, node_id: u64) -> Result<(), String> {
    let (node, change) = (process.node.clone(), ClusterChange::Lead { node_id });
    let changing = process.life.spawn(async move { node.admin().change_cluster(change).await });
    let changed = changing.await.map_err(|error| error.to_string())?;
    let refused = |why| format!("the leader was not moved: {why:?}");
    changed.map(drop).map_err(refused)
}

/// The leader that accepts writes for a promotion, ignoring the node `not`.
fn active_leader(sim: &Sim, promotion: &PromotionId, not: Option<u64>) -> Option<(u64, Process)> {
    let decides = |(id, process): &(u64, Process)| {
        let status = status(process, promotion);
        Some(*id) != not && status.leads && status.deciding
    };
    sim.processes().into_iter().find(decides)
}

fn status(process: &Process, promotion: &PromotionId) -> GroupStatus {
    let shard = usize::from(shard_of(promotion).0);
    process.node.status().group_statuses().swap_remove(shard)
}

/// A grab of one unit.
fn grab_of(promotion: &PromotionId, order: &str) -> Grab {
    let item = Item { promotion_id: promotion.clone(), quantity: 1 };
    Grab::new(
        order_id(order),
        Pin::new("buyer").expect("an id"),
        [203, 0, 113, 9].into(),
        Channel::App,
        [item].into_iter().collect(),
    )
}

pub async fn grab(
    process: &Process,
    promotion: &PromotionId,
    order: &str,
) -> Result<Granted, String> {
    let grab = grab_of(promotion, order);
    let granting = process.life.spawn(process.clone().grab(grab));
    let granted = granting.await.map_err(|error| error.to_string())?;
    granted.map_err(|refusal| format!("{order} was refused: {refusal:?}"))
}

/// The remaining stock, if the node reports it immediately.
async fn remaining_by(process: &Process, promotion: &PromotionId) -> Option<u64> {
    let read = Command::GetPromotion { promotion_id: promotion.clone() };
    let reading = process.life.spawn(process.clone().send(read));
    let observed = timeout(READER_WAITS, reading).await.ok()?.ok()?;
    Some(view_in(observed.ok()?).promotion.counters.remaining)
}
