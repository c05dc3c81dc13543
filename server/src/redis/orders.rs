//! Orders by their id: reading, confirming and cancelling them. The answer is the order, as HTTP
//! shows it.

use std::time::Instant;

use hyper::Method;
use qiang_engine::limits::ITEMS_MAX;
use qiang_engine::order::Order;
use qiang_engine::{OrderId, PromotionId};

use super::reply::Replies;
use super::session::Session;
use crate::api::orders::{Reason, show};
use crate::api::reply::response::Outcome;
use crate::api::request::grab_body::id_of_word;
use crate::api::{Http, Problem, Route};
use crate::service::CancelOrder;

/// `GRAB.ORDER order [promotion]`
pub(super) async fn read(words: &[&[u8]], session: &Session, http: &Http, replies: &mut Replies) {
    let asked = (Route::Order(""), Method::GET);
    let order = async {
        let (order_id, promotion_id) = named(words)?;
        let order = http.service.get_order(&order_id, promotion_id.as_ref());
        Ok(order.await?)
    };
    answer(asked, order, session, http, replies).await;
}

/// `GRAB.CONFIRM order [promotion]`
pub(super) async fn confirm(
    words: &[&[u8]],
    session: &Session,
    http: &Http,
    replies: &mut Replies,
) {
    let asked = (Route::OrderConfirm(""), Method::POST);
    let order = async {
        let (order_id, promotion_id) = named(words)?;
        let order = http.service.confirm_order(&order_id, promotion_id.as_ref());
        Ok(order.await?)
    };
    answer(asked, order, session, http, replies).await;
}

/// `GRAB.CANCEL order reason [REFUND] [OF promotion …]`
pub(super) async fn cancel(words: &[&[u8]], session: &Session, http: &Http, replies: &mut Replies) {
    let asked = (Route::OrderCancel(""), Method::POST);
    let order = async {
        let cancel = parse_cancel(words)?;
        Ok(http.service.cancel_order(cancel).await?)
    };
    answer(asked, order, session, http, replies).await;
}

/// Answers with an order, if the caller may ask for it.
async fn answer(
    (route, method): (Route<'_>, Method),
    order: impl Future<Output = Result<Order, Problem>>,
    session: &Session,
    http: &Http,
    replies: &mut Replies,
) {
    let started = Instant::now();
    let outcome: Outcome = async {
        session.check(http, route, &method)?;
        show(&order.await?)
    }
    .await;
    let (status, code) = match &outcome {
        Ok(reply) => {
            replies.bulk(&reply.body);
            (reply.status, reply.code)
        }
        Err(problem) => {
            replies.problem(problem);
            (problem.status(), problem.code())
        }
    };
    let took = started.elapsed();
    http.metrics.on_request(route.name(), status, code, took);
}

fn named(words: &[&[u8]]) -> Result<(OrderId, Option<PromotionId>), Problem> {
    let order_id = id_of_word("order_id", words[1])?;
    let promotion_id = words.get(2);
    let promotion_id = promotion_id.map(|word| id_of_word("promotion_id", word));
    Ok((order_id, promotion_id.transpose()?))
}

fn parse_cancel(words: &[&[u8]]) -> Result<CancelOrder, Problem> {
    let reason = str::from_utf8(words[2]).ok().and_then(Reason::of);
    let what = "must be one of user, stock, downstream";
    let Reason(reason) = reason.ok_or_else(|| Problem::invalid("reason", what))?;
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let rest = &words[3..];
    let refund = rest.first().is_some_and(|word| is(word, "REFUND"));
    let promotion_ids = match &rest[usize::from(refund)..] {
        [] => Vec::new(),
        [of, ids @ ..] if is(of, "OF") && (1..=ITEMS_MAX).contains(&ids.len()) => {
            let ids = ids.iter().map(|id| id_of_word("promotion_ids", id));
            ids.collect::<Result<_, _>>()?
        }
        _ => {
            let what = format!(
                "after order and reason come REFUND, if it was paid, and OF with 1 to {ITEMS_MAX} promotions"
            );
            return Err(Problem::invalid("", &what));
        }
    };
    Ok(CancelOrder {
        order_id: id_of_word("order_id", words[1])?,
        reason,
        refund,
        promotion_ids,
        promotion_id: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use qiang_engine::order::ReturnReason;

    fn cancelled(line: &str) -> Result<CancelOrder, Problem> {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        parse_cancel(&words)
    }

    #[test]
    fn a_cancel_says_why_and_what_else_it_means() {
        let cancel = cancelled("GRAB.CANCEL o-1 stock").unwrap();
        assert_eq!((cancel.reason, cancel.refund), (ReturnReason::Stock, false));
        let cancel = cancelled("GRAB.CANCEL o-1 user refund of A OF").unwrap();
        assert_eq!((cancel.refund, cancel.promotion_ids.len()), (true, 2));
        for wrong in [
            "GRAB.CANCEL o-1 expired",
            "GRAB.CANCEL o-1 user now",
            "GRAB.CANCEL o-1 user OF",
            "GRAB.CANCEL o-1 user OF A REFUND\u{1}",
        ] {
            assert_eq!(cancelled(wrong).unwrap_err().status(), 400, "{wrong}");
        }
    }
}
