//! A workload with promotions that have a start time and an end time. An admin changes each
//! promotion's end time, even after it has passed, while buyers keep arriving. Some buyers confirm
//! or cancel immediately, so that their orders can be purged after the end.
//!
//! Invariants:
//! - Every grant's timestamp is within the sale period.
//! - A grab is rejected as too early or too late only if that is true by some machine's clock.
//! - Once a promotion is reported as closed, it stays closed for all clients. It may reopen only if
//!   the admin extends it, or if some clock shows a time before its end.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::join;
use qiang_engine::command::{Code, Granted, PromotionChange};
use qiang_engine::order::{CartRole, ReturnReason};
use qiang_engine::promotion::{CloseReason, Promotion, Terms};
use qiang_engine::record::FlowRecord;
use qiang_engine::shard::Shard;
use qiang_engine::{Command, PromotionId, Refusal, UnixMs};
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::sleep;

use crate::sim::Sim;
use crate::workloads::arrivals::spawn_visits;
use crate::workloads::buyers::{
    RequestStatus, cancel_or_pay, choose_with, is_of_another, promotion_command, send_grab, short,
};
use crate::workloads::ticket_sales::is_ticket_sale;

/// The number of concurrent admins. Each has its own promotion.
pub const ADMINS: u32 = 2;

/// The stock of a promotion. It never sells out.
const UNITS: u64 = 1_000_000;

/// Promotions alternate between these payment timeouts: longer than any run, and short enough to
/// expire.
const PAY_WITHIN_MS: [u64; 2] = [3_600_000, 2_000];

/// The maximum delay before a promotion starts, and its maximum duration. A moved end is at most
/// `LASTS_MS` in the future.
const BEGINS_WITHIN_MS: u64 = 1_500;
const LASTS_MS: u64 = 2_500;

/// The maximum pause between two admin requests, and between two buyers.
const REQUEST_EVERY_MS: u64 = 400;
const VISIT_EVERY_MS: u64 = 60;

/// How long buyers keep arriving after the last change.
const LINGER_MS: u64 = 300;

/// In a healthy cluster, a promotion must be closed this soon after its end, measured by the
/// slowest clock.
pub const CLOSED_WITHIN_MS: u64 = 1_000;

/// What the workload knows about a promotion.
#[derive(Debug, Clone)]
struct KnownSchedule {
    /// Its possible end times. There are several while a change is unresolved.
    ends: Vec<UnixMs>,
    /// When it was closed, if a response has reported that.
    closed: Option<UnixMs>,
    /// Increases whenever a change starts or ends.
    changes: u64,
    /// Whether the admin has finished with this promotion.
    is_finished: bool,
}

/// A promotion that an admin and the buyers share.
struct Sale {
    promotion: PromotionId,
    starts_at: UnixMs,
    pay_within_ms: u64,
    known: Mutex<KnownSchedule>,
}

impl Sale {
    fn any(sim: &Sim, admin: u32, number: usize) -> Self {
        let any = |longest_ms| Random.random_range(1..longest_ms);
        let starts_at = sim.clocks().now().plus_ms(any(BEGINS_WITHIN_MS));
        let ends_at = starts_at.plus_ms(any(LASTS_MS));
        Sale {
            promotion: PromotionId::new(&format!("H{admin}-{number}")).expect("an id"),
            starts_at,
            pay_within_ms: PAY_WITHIN_MS[number % PAY_WITHIN_MS.len()],
            known: Mutex::new(KnownSchedule {
                ends: vec![ends_at],
                closed: None,
                changes: 0,
                is_finished: false,
            }),
        }
    }

    fn expires(&self) -> bool {
        self.pay_within_ms == PAY_WITHIN_MS[1]
    }

    fn known(&self) -> KnownSchedule {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.clone()
    }

    fn note(&self, note: impl FnOnce(&mut KnownSchedule)) {
        note(&mut self.known.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// Runs one admin until the workloads stop. It creates a new promotion whenever the current one has
/// ended or its end is unknown.
pub async fn run(sim: Arc<Sim>, admin: u32) {
    for number in 0.. {
        let sale = Arc::new(Sale::any(&sim, admin, number));
        // The promotion will end in any case, so its orders may be purged.
        sim.mark_closing(&sale.promotion);
        while !create(&sim, &sale).await {
            if sim.is_stopping() {
                return;
            }
        }
        sim.add_cart_extra(&sale.promotion, sale.expires());
        join(administer(&sim, &sale), run_buyers(&sim, &sale)).await;
        if sim.is_stopping() {
            return;
        }
    }
}

/// Creates the promotion. Returns whether it is known to exist or to have ended already.
async fn create(sim: &Arc<Sim>, sale: &Sale) -> bool {
    let terms = Terms {
        starts_at: Some(sale.starts_at),
        ends_at: sale.known().ends.first().copied(),
        payment_timeout_ms: sale.pay_within_ms,
        ..Terms::default()
    };
    let create = Command::CreatePromotion {
        promotion_id: sale.promotion.clone(),
        quantity: UNITS,
        terms: Box::new(terms),
    };
    let created = promotion_command(sim, &sale.promotion, create).await;
    matches!(created, Some(Ok(_) | Err(Refusal::Rejected(_))))
}

/// Reads a promotion and moves its end, until it is closed or its end is unknown.
async fn administer(sim: &Arc<Sim>, sale: &Sale) {
    let continues =
        |known: &KnownSchedule| known.closed.is_none() || Random.random_range(0..2) == 0;
    while !sim.is_stopping() && continues(&sale.known()) && sale.known().ends.len() == 1 {
        sleep(Duration::from_millis(Random.random_range(1..REQUEST_EVERY_MS))).await;
        if Random.random_range(0..3) == 0 {
            let ends_at = sim.clocks().now();
            let ends_at = ends_at.plus_ms(Random.random_range(0..LASTS_MS));
            end_at(sim, sale, ends_at).await;
        } else {
            read_promotion(sim, sale).await;
        }
    }
    sleep(Duration::from_millis(LINGER_MS)).await;
    sale.note(|known| known.is_finished = true);
}

/// Moves a promotion's end.
async fn end_at(sim: &Arc<Sim>, sale: &Sale, ends_at: UnixMs) {
    let change = PromotionChange { ends_at: Some(Some(ends_at)), ..PromotionChange::default() };
    let change =
        Command::ChangePromotion { promotion_id: sale.promotion.clone(), change: Box::new(change) };

    let before = sale.known();
    sale.note(|known| {
        known.ends.push(ends_at);
        known.closed = None;
        known.changes += 1;
    });

    let mut status = RequestStatus::default();
    status.begin();
    let response = promotion_command(sim, &sale.promotion, change).await;
    status.end(response.as_ref());
    sim.trace.note(format_args!(
        "{} ends at {} -> {}",
        sale.promotion,
        ends_at.0,
        short(response.as_ref())
    ));

    let ends = match (status.is_done(), status.may_be_done()) {
        (true, _) => vec![ends_at],
        (false, true) => sale.known().ends,
        (false, false) => before.ends,
    };
    sale.note(|known| {
        known.ends = ends;
        known.changes += 1;
    });
}

/// Reads a promotion from the leader.
async fn read_promotion(sim: &Arc<Sim>, sale: &Sale) {
    let read = Command::GetPromotion { promotion_id: sale.promotion.clone() };
    let response = promotion_command(sim, &sale.promotion, read).await;
    if let Some(Err(Refusal::Rejected(_))) = response {
        // The promotion was closed and has been purged.
        sale.note(|known| known.closed = Some(sim.clocks().latest()));
    } else if let Some(Ok(view)) = response {
        let seen = &view.promotion;
        if let Err(why) = check_seen(sim, sale, seen) {
            sim.trace.violate(format_args!("{} {why}", sale.promotion));
        }
        sale.note(|known| known.closed = seen.closed.map(|(_, at)| at));
    }
}

/// Checks a promotion that its admin has read. Only the admin's own requests and the closing of the
/// promotion can have changed it.
fn check_seen(sim: &Sim, sale: &Sale, seen: &Promotion) -> Result<(), String> {
    let (known, ends_at) = (sale.known(), seen.terms.ends_at);
    if ends_at.is_none_or(|ends_at| !known.ends.contains(&ends_at)) {
        return Err(format!("ends at {ends_at:?}, and not at {:?}", known.ends));
    }
    match seen.closed {
        None => Ok(()),
        Some((CloseReason::Ended, at))
            if ends_at.is_some_and(|ends_at| at >= ends_at) && at <= sim.clocks().latest() =>
        {
            Ok(())
        }
        closed => Err(format!("is {closed:?}, with an end at {ends_at:?}")),
    }
}

/// Sends buyers to a promotion until its admin has finished.
async fn run_buyers(sim: &Arc<Sim>, sale: &Arc<Sale>) {
    let visitor = |number| {
        let order = format!("h-{}-{number}", sale.promotion);
        visit(sim.clone(), sale.clone(), order)
    };
    spawn_visits(VISIT_EVERY_MS, || sale.known().is_finished, visitor).await;
}

async fn visit(sim: Arc<Sim>, sale: Arc<Sale>, order: String) {
    choose_with(&sim, &order, &sale.promotion, sale.expires());
    let before = sale.known();
    let sent_at = sim.clocks().now();
    let earliest_before = sim.clocks().earliest_in_use();
    let response = send_grab(&sim, &order).await;

    // A clock may have been set back during the request.
    let waited_ms = sim.clocks().now().ms_since(sent_at);
    let earliest = UnixMs(sim.clocks().earliest_in_use().0 - waited_ms).min(earliest_before);
    let is_one_end = sale.known().changes == before.changes;
    let may_end_later = before.ends.iter().any(|ends_at| earliest < *ends_at);
    let may_be_open = before.closed.is_none() || !is_one_end || may_end_later;

    let is_valid = match &response {
        // A cart's deadline comes from its shortest timeout, so the grant time cannot be derived
        // from it.
        Some(Ok(granted)) if granted.items.len() > 1 => may_be_open,
        Some(Ok(granted)) => {
            let at = granted_at(&sale, granted);
            let may_end = before.ends.iter().any(|ends_at| at < *ends_at);
            may_be_open && at >= sale.starts_at && (may_end || !is_one_end)
        }
        Some(Err(Refusal::Rejected(rejection))) if is_of_another(rejection, &sale.promotion) => {
            true
        }
        Some(Err(Refusal::Rejected(rejection))) => match rejection.code {
            Code::NotStarted => earliest < sale.starts_at && may_be_open,
            Code::PromotionNotFound if !sim.retention.is_short() => false,
            Code::Ended | Code::PromotionNotFound => {
                let latest = sim.clocks().latest();
                let may_be_over = before.ends.iter().any(|ends_at| latest >= *ends_at);
                may_be_over || !is_one_end
            }
            _ => false,
        },
        Some(Err(_)) | None => true,
    };

    if !is_valid {
        sim.trace.violate(format_args!(
            "{} starts at {} and was {before:?}, but order {order} got {response:?}",
            sale.promotion, sale.starts_at.0
        ));
    }

    if let Some(Ok(_)) = response {
        cancel_or_pay(&sim, &order).await;
    }
}

/// The grant time of a single-item order, derived from its payment deadline.
fn granted_at(sale: &Sale, granted: &Granted) -> UnixMs {
    UnixMs(granted.pay_by.0 - sale.pay_within_ms)
}

/// Checks a log record before it is applied. The record may grant units only of promotions that are
/// on sale at its timestamp. It may close a promotion or expire an order only if the deadline has
/// passed.
pub fn allows(shard: &Shard, record: &FlowRecord) -> bool {
    match record {
        FlowRecord::Granted(granted) => granted.items.iter().all(|item| {
            let promotion = shard.promotion(&item.promotion_id);
            promotion.is_some_and(|promotion| is_on_sale(promotion, granted.at))
        }),
        FlowRecord::PromotionClosed { promotion_id, reason: CloseReason::Ended, at, .. } => {
            shard.promotion(promotion_id).is_some_and(|promotion| {
                promotion.closed.is_none()
                    && (is_over(promotion, *at) || is_ticket_sale(promotion_id))
            })
        }
        FlowRecord::PromotionForgotten { promotion, .. } => {
            shard.promotion(&promotion.id) == Some(promotion)
        }
        // In a multi-shard order, the shard of the first item decides, and the other shards copy
        // its decision.
        FlowRecord::Returned { order_id, reason: ReturnReason::Expired, at, .. } => {
            shard.order(order_id).is_some_and(|order| {
                let role = order.cart.map(|cart| cart.role);
                matches!(role, Some(CartRole::Other { .. })) || *at >= order.pay_by
            })
        }
        _ => true,
    }
}

/// Deliberately independent of the engine's own state calculation.
fn is_on_sale(promotion: &Promotion, at: UnixMs) -> bool {
    let starts_at = promotion.terms.starts_at;
    let has_begun = starts_at.is_none_or(|starts_at| at >= starts_at);
    promotion.closed.is_none() && !promotion.stopped && has_begun && !is_over(promotion, at)
}

fn is_over(promotion: &Promotion, at: UnixMs) -> bool {
    let ends_at = promotion.terms.ends_at;
    ends_at.is_some_and(|ends_at| at >= ends_at)
}

/// Checks that every ended promotion is closed. The cluster must have been healthy for a while.
pub fn check(sim: &Sim, shards: &[Shard]) -> Result<(), String> {
    let by_now = UnixMs(sim.clocks().earliest().0 - CLOSED_WITHIN_MS);
    let mut promotions = shards.iter().flat_map(Shard::promotions);
    match promotions.find(|promotion| promotion.closed.is_none() && is_over(promotion, by_now)) {
        None => Ok(()),
        Some(promotion) => {
            Err(format!("{} is not closed at {}: {promotion:?}", promotion.id, by_now.0))
        }
    }
}
