//! A workload in which admins stop, resume and finally delete promotions while buyers grab. Some
//! buyers confirm or cancel immediately, so that their orders can be purged after the deletion.
//!
//! Invariant: from an acknowledged stop until the next resume request, no grab is granted. From an
//! acknowledged resume until the next stop request, no grab is rejected as `stopped`.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::join;
use qiang_engine::command::{Code, Granted};
use qiang_engine::promotion::Terms;
use qiang_engine::{Command, PromotionId, Refusal};
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::sleep;

use crate::sim::Sim;
use crate::workloads::arrivals::spawn_visits;
use crate::workloads::buyers::{
    RequestStatus, cancel_or_pay, choose_with, is_of_another, promotion_command, send_grab, short,
};

/// The number of concurrent admins. Each has its own promotion.
pub const ADMINS: u32 = 2;

/// The stock of a promotion. It never sells out.
const UNITS: u64 = 1_000_000;

/// The maximum pause between two changes, and between two buyers.
const CHANGES_EVERY_MS: u64 = 300;
const VISIT_EVERY_MS: u64 = 60;

/// One in this many changes deletes the promotion.
const DELETES_ONE_IN: u32 = 20;

/// How long buyers keep arriving after the last change.
const LINGER_MS: u64 = 200;

/// The state of a promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PromotionState {
    Open,
    Stopped,
    Deleted,
}

/// What the workload knows about a promotion.
#[derive(Debug, Clone, Copy)]
struct KnownState {
    /// The definite state, or `None` while a change is unresolved.
    state: Option<PromotionState>,
    /// Increases whenever a change starts or ends.
    changes: u64,
    /// Whether the admin has finished with this promotion.
    is_finished: bool,
}

/// A promotion that an admin and the buyers share.
struct TrackedPromotion {
    promotion: PromotionId,
    known: Mutex<KnownState>,
}

impl TrackedPromotion {
    fn known(&self) -> KnownState {
        *self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, note: impl FnOnce(&mut KnownState)) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.changes += 1;
        note(&mut known);
    }
}

/// Runs one admin until the workloads stop. It creates a new promotion whenever the current one is
/// deleted or its state is unknown.
pub async fn run(sim: Arc<Sim>, admin: u32) {
    for number in 0.. {
        if sim.is_stopping() {
            return;
        }
        let name = format!("D{admin}-{number}");
        let tracked = Arc::new(TrackedPromotion {
            promotion: PromotionId::new(&name).expect("an id"),
            known: Mutex::new(KnownState {
                state: Some(PromotionState::Open),
                changes: 0,
                is_finished: false,
            }),
        });
        while !create(&sim, &tracked).await {
            if sim.is_stopping() {
                return;
            }
        }
        sim.add_cart_extra(&tracked.promotion, false);
        join(administer(&sim, &tracked), run_buyers(&sim, &tracked)).await;
    }
}

async fn create(sim: &Arc<Sim>, tracked: &TrackedPromotion) -> bool {
    let create = Command::CreatePromotion {
        promotion_id: tracked.promotion.clone(),
        quantity: UNITS,
        terms: Box::new(Terms::default()),
    };
    matches!(promotion_command(sim, &tracked.promotion, create).await, Some(Ok(_)))
}

/// Changes a promotion until it is deleted or its state is unknown.
async fn administer(sim: &Arc<Sim>, tracked: &TrackedPromotion) {
    while !sim.is_stopping() {
        sleep(Duration::from_millis(Random.random_range(1..CHANGES_EVERY_MS))).await;

        let promotion_id = tracked.promotion.clone();
        let before = tracked.known().state;
        let after = match before {
            Some(PromotionState::Deleted) | None => break,
            Some(_) if Random.random_range(0..DELETES_ONE_IN) == 0 => PromotionState::Deleted,
            Some(PromotionState::Open) => PromotionState::Stopped,
            Some(PromotionState::Stopped) => PromotionState::Open,
        };
        let change = match after {
            PromotionState::Deleted => Command::DeletePromotion { promotion_id },
            PromotionState::Open | PromotionState::Stopped => {
                Command::StopPromotion { promotion_id, stopped: after == PromotionState::Stopped }
            }
        };

        if after == PromotionState::Deleted {
            sim.mark_closing(&tracked.promotion);
        }
        let mut status = RequestStatus::default();
        status.begin();
        tracked.note(|known| known.state = None);
        let response = promotion_command(sim, &tracked.promotion, change).await;
        status.end(response.as_ref());
        sim.trace.note(format_args!(
            "{} {after:?} -> {}",
            tracked.promotion,
            short(response.as_ref())
        ));

        let state = match (status.is_done(), status.may_be_done()) {
            (true, _) => Some(after),
            (false, true) => None,
            (false, false) => before,
        };
        tracked.note(|known| known.state = state);
    }

    sleep(Duration::from_millis(LINGER_MS)).await;
    tracked.note(|known| known.is_finished = true);
}

/// Sends buyers to a promotion until its admin has finished.
async fn run_buyers(sim: &Arc<Sim>, tracked: &Arc<TrackedPromotion>) {
    let visitor = |number| {
        let order = format!("d-{}-{number}", tracked.promotion);
        visit(sim.clone(), tracked.clone(), order)
    };
    spawn_visits(VISIT_EVERY_MS, || tracked.known().is_finished, visitor).await;
}

async fn visit(sim: Arc<Sim>, tracked: Arc<TrackedPromotion>, order: String) {
    choose_with(&sim, &order, &tracked.promotion, false);
    let before = tracked.known();
    let response = send_grab(&sim, &order).await;
    // If a change overlapped the grab, either state is valid.
    if tracked.known().changes == before.changes
        && let Some(state) = before.state
        && !is_valid(&tracked.promotion, state, response.as_ref())
    {
        sim.trace.violate(format_args!(
            "{} was {state:?} during the whole grab of order {order}, but the response was {response:?}",
            tracked.promotion
        ));
    }
    if let Some(Ok(_)) = response {
        cancel_or_pay(&sim, &order).await;
    }
}

/// Whether this response is valid for a promotion that was in this state during the whole grab. The
/// grab may be a cart.
fn is_valid(
    promotion: &PromotionId,
    state: PromotionState,
    response: Option<&Result<Granted, Refusal>>,
) -> bool {
    match response {
        Some(Ok(_)) => state == PromotionState::Open,
        Some(Err(Refusal::Rejected(rejection))) if is_of_another(rejection, promotion) => true,
        Some(Err(Refusal::Rejected(rejection))) => match rejection.code {
            Code::Stopped => state == PromotionState::Stopped,
            Code::Deleted => state == PromotionState::Deleted,
            _ => true,
        },
        Some(Err(_)) | None => true,
    }
}
