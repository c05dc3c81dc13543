//! Implements `docs/redis/rollback.lua`: cancels an order, even before its grab arrives.
//!
//! Invariant: after a successful reply, a grab with this order id reserves nothing.

use std::time::Instant;

use hyper::Method;
use qiang_engine::command::Code;
use qiang_engine::limits::TIME_MS_MAX;
use qiang_engine::order::{Order, OrderState, ReturnReason};
use qiang_engine::promotion::Terms;
use qiang_engine::{Command, OrderId, PromotionId, Refusal, UnixMs};

use super::reply::Replies;
use super::script::{TEXT, parse_call, write_number};
use super::session::Session;
use crate::api::request::grab_body::parse_id_arg;
use crate::api::{Problem, Route, ServerContext};
use crate::service::{CancelOrder, Service};

/// The id of a placeholder promotion that is never on sale. Every stored cancellation must belong
/// to a promotion. If a rollback names a promotion that does not exist yet, its cancellation is
/// stored under this one. It still blocks the later grab, because order ids are unique across the
/// cluster.
///
/// The placeholder is ended, but must not be deleted: the orders of a deleted promotion lose the
/// one-day minimum retention.
const EARLY_ROLLBACKS: &str = "qiang-early-rollbacks";

/// Replies to a call of `rollback.lua`.
pub(super) async fn roll_back(
    args: &[&[u8]],
    session: &Session,
    context: &ServerContext,
    replies: &mut Replies,
) {
    let started = Instant::now();
    let route = Route::OrderCancel("");
    let released = async {
        session.check(context, route, &Method::POST)?;
        let (promotion, arguments) = parse_call(args)?;
        let ([order_id] | [order_id, TEXT]) = arguments else {
            let what = "must be the order id, optionally followed by `text`";
            return Err(Problem::invalid("arguments", what));
        };
        let order_id = parse_id_arg("order_id", order_id)?;
        let promotion_id = parse_id_arg("promotion_id", promotion.as_bytes())?;
        Ok(release(&context.service, &order_id, &promotion_id).await?)
    };
    let released: Result<bool, Problem> = released.await;
    let (status, code) = match &released {
        Ok(released) => {
            let as_text = args.last() == Some(&TEXT);
            write_number((*released).into(), as_text, replies);
            (200, "ok")
        }
        Err(problem) => {
            replies.problem(problem);
            (problem.status(), problem.code())
        }
    };
    let took = started.elapsed();
    context.metrics.on_request(route.name(), status, code, took);
}

/// Cancels an order. Returns whether this call released any units.
async fn release(
    service: &Service,
    order_id: &OrderId,
    promotion_id: &PromotionId,
) -> Result<bool, Refusal> {
    // A repeated cancel succeeds like the first one, but the script must return 0 for it.
    let known = service.get_order(order_id, None).await;
    if known.is_ok_and(|order| matches!(order.state, OrderState::Returned { .. })) {
        return Ok(false);
    }
    let mut cancelled = cancel(service, order_id, promotion_id).await;
    if has_code(&cancelled, Code::PromotionNotFound) {
        cancelled = cancel_without_promotion(service, order_id).await;
        // Meanwhile, the real promotion was created and the grab was granted. Cancel that order.
        if has_code(&cancelled, Code::OrderMismatch) {
            cancelled = cancel(service, order_id, promotion_id).await;
        }
    }
    // An order that was cancelled in advance has no buyer.
    Ok(cancelled?.buyer.is_some())
}

/// Records a cancellation under [`EARLY_ROLLBACKS`], and creates that promotion if it is absent.
async fn cancel_without_promotion(service: &Service, order_id: &OrderId) -> Result<Order, Refusal> {
    let holder = PromotionId::new(EARLY_ROLLBACKS).expect("a valid id");
    let cancelled = cancel(service, order_id, &holder).await;
    if !has_code(&cancelled, Code::PromotionNotFound) {
        return cancelled;
    }
    // The start time is far in the future, so the placeholder never goes on sale, even if this node
    // crashes before ending it.
    let terms = Terms {
        title: "Redis rollbacks that arrived before their promotion".to_owned(),
        starts_at: Some(UnixMs(TIME_MS_MAX)),
        ..Terms::default()
    };
    let create = Command::CreatePromotion {
        promotion_id: holder.clone(),
        quantity: 1,
        terms: Box::new(terms),
    };
    let end = Command::EndPromotion {
        promotion_id: holder.clone(),
    };
    for command in [create, end] {
        match service.promotion(&holder, command).await {
            // A concurrent rollback may have done this step already.
            Ok(_) | Err(Refusal::Rejected(_)) => {}
            Err(refusal) => return Err(refusal),
        }
    }
    cancel(service, order_id, &holder).await
}

async fn cancel(
    service: &Service,
    order_id: &OrderId,
    promotion_id: &PromotionId,
) -> Result<Order, Refusal> {
    let cancel = CancelOrder {
        order_id: order_id.clone(),
        reason: ReturnReason::User,
        refund: false,
        promotion_ids: vec![promotion_id.clone()],
        promotion_id: None,
    };
    service.cancel_order(cancel).await
}

fn has_code(result: &Result<Order, Refusal>, code: Code) -> bool {
    matches!(result, Err(Refusal::Rejected(rejection)) if rejection.code == code)
}
