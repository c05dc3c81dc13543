//! The grabs of buyers and operators.
//!
//! Invariant: every grab that is granted to a buyer is checked against its generation's wait.

use std::sync::atomic::Ordering;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::{Run, STEP};
use crate::founding::SETTLE_WITHIN;
use crate::founding::mistakes::{Sender, grab};

impl Run {
    /// Sends a grab to every running node of a generation. Each future says whether it was granted.
    pub(super) fn send_grabs(
        &mut self,
        side: usize,
        sender: Sender,
    ) -> Vec<impl Future<Output = bool> + use<>> {
        let mut grabs = Vec::new();
        for place in &self.sides[side].places {
            let Some(process) = self.deployment.hosts[*place].process() else {
                continue;
            };
            self.orders += 1;
            let sent = grab(process, &self.promotion, &format!("o-{}", self.orders), sender);

            let waits = self.sides[side].waits.clone();
            let trace = self.deployment.site.trace.clone();
            let checked = tokio::spawn(async move {
                let is_granted = sent.await;
                if is_granted && sender == Sender::Buyer && waits.load(Ordering::Relaxed) {
                    trace.violate(format_args!("oversold: generation {side} sells while it waits"));
                }
                is_granted
            });
            grabs.push(async { checked.await.unwrap_or(false) });
        }
        grabs
    }

    /// Sends grabs to a generation until it has granted at least this many.
    pub(super) async fn sell(
        &mut self,
        side: usize,
        orders: usize,
        sender: Sender,
    ) -> Result<(), String> {
        let until = Instant::now() + SETTLE_WITHIN;
        let mut granted = 0;
        while granted < orders {
            let results = join_all(self.send_grabs(side, sender)).await;
            granted += results.into_iter().filter(|is_granted| *is_granted).count();
            if Instant::now() >= until {
                return Err(format!("generation {side} grants nothing to the {sender:?}"));
            }
            sleep(STEP).await;
        }
        Ok(())
    }

    /// The generations that grant a grab which is sent now.
    pub(super) async fn granting(&mut self, sender: Sender) -> Vec<usize> {
        let sides = 0..self.sides.len();
        let grabs: Vec<_> = sides.map(|side| join_all(self.send_grabs(side, sender))).collect();
        let results = join_all(grabs).await.into_iter().enumerate();
        let granting = results.filter(|(_, granted)| granted.contains(&true));
        granting.map(|(side, _)| side).collect()
    }

    pub(super) async fn expect_granting(
        &mut self,
        sender: Sender,
        expected: &[usize],
    ) -> Result<(), String> {
        let granting = self.granting(sender).await;
        if granting == expected {
            return Ok(());
        }
        Err(format!(
            "generations {granting:?} grant to the {sender:?}, instead of {expected:?}: {:?}",
            self.reasons()
        ))
    }
}
