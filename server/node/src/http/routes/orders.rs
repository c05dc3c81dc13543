//! `/v1/orders`: list orders, and change one. Reading, confirming and cancelling one order are
//! [sale requests](crate::serving::sale).

use qiang_api::Problem;
use qiang_api::reply::order_view::{OrderJson, OrdersPage};
use qiang_api::reply::response::{ApiResult, Reply};
use qiang_api::reply::time::parse_time;
use qiang_api::request::order_body::parse_order_target;
use qiang_api::request::order_change_body::{is_exchange, parse_order_change};
use qiang_api::request::query::Query;
use qiang_engine::Command;
use qiang_engine::command::{OrderFilter, OrderStage};

use crate::auth::Permission;
use crate::service::order_list::{ListRefusal, NewestCursor, OrderCursor};
use crate::serving::{ApiRequest, ServerContext};

/// Maximum number of orders per page.
const LIST_MAX: u64 = 1000;

/// Default number of orders per page.
const LIST_DEFAULT: u64 = 100;

/// How a list is sorted, and the cursor at which its page starts.
#[derive(Debug, PartialEq, Eq)]
enum Start {
    HeldFirst(Option<OrderCursor>),
    Newest(Option<NewestCursor>),
}

/// Lists orders.
pub(crate) async fn list(context: &ServerContext, query: Option<&str>) -> ApiResult {
    let (filter, start, limit) = parse_list(query)?;

    let (orders, next, may_repeat) = match start {
        Start::HeldFirst(after) => {
            let page = context.service.list_orders(filter, after, limit).await?;
            let next = page.next.map(|next| next.to_string());
            (page.orders, next, page.may_repeat)
        }
        Start::Newest(after) => {
            let (orders, next) = context.service.newest_orders(&filter, after, limit).await?;
            (orders, next.map(|next| next.to_string()), false)
        }
    };

    let shape =
        OrdersPage { orders: orders.iter().map(OrderJson::from).collect(), next, may_repeat };
    Ok(Reply::json(200, &shape))
}

impl From<ListRefusal> for Problem {
    fn from(refusal: ListRefusal) -> Self {
        match refusal {
            ListRefusal::Refused(refusal) => refusal.into(),
            ListRefusal::Moved => Problem::orders_moved(),
        }
    }
}

/// Takes the order filter from the query.
pub(super) fn take_filter(query: &mut Query<'_>) -> Result<OrderFilter, Problem> {
    let state = |name: String| {
        OrderStage::ALL.into_iter().find(|stage| stage.as_str() == name).ok_or_else(|| {
            let detail = format!("{name:?} is not one of held, confirmed, returned, waiting");
            Problem::invalid("state", &detail)
        })
    };
    let time = |text: String| {
        parse_time(&text).map_err(|error| Problem::invalid("pay_before", &error.clone()))
    };

    Ok(OrderFilter {
        promotion_id: query.take_id("promotion_id")?,
        pin: query.take_id("pin")?,
        state: query.take("state").map(state).transpose()?,
        pay_before: query.take("pay_before").map(time).transpose()?,
    })
}

/// Takes the sort order and the cursor from the query.
///
/// The default is `newest`, because only that list needs no state on the node that serves a page.
/// Waiting orders keep the order of their list, and overdue ones that of their deadlines.
fn take_start(query: &mut Query<'_>, filter: &OrderFilter) -> Result<Start, Problem> {
    let after = query.take("after");
    let newest = || after.as_deref().map(str::parse).transpose().map(Start::Newest);
    let held_first = || after.as_deref().map(str::parse).transpose().map(Start::HeldFirst);
    let has_own_order = filter.state == Some(OrderStage::Waiting) || filter.pay_before.is_some();

    let start = match query.take("sort").as_deref() {
        Some("newest") => newest(),
        Some("pay_by") => held_first(),
        Some(other) => {
            let detail = format!("{other:?} is not known: omit it, or use newest or pay_by");
            return Err(Problem::invalid("sort", &detail));
        }
        None if has_own_order => held_first(),
        // The first page may have had the other order. Its cursor shows which.
        None => newest().or_else(|()| held_first()),
    };
    start.map_err(|()| Problem::invalid("after", "is not the `next` of a page"))
}

fn parse_list(query: Option<&str>) -> Result<(OrderFilter, Start, usize), Problem> {
    let mut query = Query::parse(query)?;
    let filter = take_filter(&mut query)?;
    let start = take_start(&mut query, &filter)?;

    let limit = query.take_number("limit", 1, LIST_MAX, LIST_DEFAULT)?;
    query.finish()?;

    let limit = usize::try_from(limit).expect("a thousand at most");
    Ok((filter, start, limit))
}

/// Parses a change of an order.
pub(crate) fn parse_change(id: &str, request: ApiRequest<'_>) -> Result<Command, Problem> {
    if !is_exchange(request.body) {
        request.identity.check(Permission::ChangeOrders)?;
    }
    let (order_id, promotion_id) = parse_order_target(id, request.query)?;
    let change = parse_order_change(order_id, promotion_id, request.body)?;
    Ok(Command::ChangeOrder(Box::new(change)))
}

#[cfg(test)]
mod tests {
    use qiang_api::request::json::check_no_body;
    use qiang_api::request::order_body::parse_cancel;
    use qiang_api::request::sale_request::CancelOrder;
    use qiang_engine::OrderId;
    use qiang_engine::order::ReturnReason;

    use super::*;

    fn cancelled(body: &str) -> Result<CancelOrder, Problem> {
        parse_cancel(OrderId::new("o-1").unwrap(), None, body.as_bytes())
    }

    #[test]
    fn the_newest_orders_come_first_unless_the_query_needs_another_order() {
        let is_newest = |query| matches!(parse_list(Some(query)).unwrap().1, Start::Newest(_));
        for query in ["", "state=held", "after=n5", "state=waiting&sort=newest"] {
            assert!(is_newest(query), "{query}");
        }
        for query in
            ["sort=pay_by", "state=waiting", "pay_before=2030-01-01T00:00:00Z", "after=a-5"]
        {
            assert!(!is_newest(query), "{query}");
        }
    }

    #[test]
    fn invalid_list_parameters_are_named() {
        let all = (OrderFilter::default(), Start::Newest(None), 100);
        assert_eq!(parse_list(None).unwrap(), all);
        for (field, query) in [
            ("state", "state=paid"),
            ("pay_before", "pay_before=soon"),
            ("after", "after=o-1"),
            ("after", "sort=newest&after=a-5"),
            ("after", "sort=pay_by&after=n5"),
            ("sort", "sort=oldest"),
            ("limit", "limit=1001"),
            ("pin", "pin="),
            ("order_id", "order_id=o-1"),
        ] {
            let problem = parse_list(Some(query)).unwrap_err();
            assert_eq!(problem.field(), field, "{query}");
        }
    }

    #[test]
    fn a_cancel_needs_only_its_reason() {
        let cancel = cancelled(r#"{"reason":"stock"}"#).unwrap();
        assert_eq!(
            (cancel.reason, cancel.refund, cancel.promotion_ids.len()),
            (ReturnReason::Stock, false, 0)
        );
        let whole =
            cancelled(r#"{"reason":"user","refund":true,"promotion_ids":["A","B"]}"#).unwrap();
        assert_eq!((whole.refund, whole.promotion_ids.len()), (true, 2));
    }

    #[test]
    fn a_change_describes_the_desired_order() {
        let changed =
            |body: &str| parse_order_change(OrderId::new("o-1").unwrap(), None, body.as_bytes());
        let change = changed(r#"{"items":[{"promotion_id":"A","quantity":0}]}"#).unwrap();
        assert_eq!((change.items[0].quantity, change.restock), (0, true));
        let change = changed(r#"{"pay_by":"1970-01-01T00:00:01Z","pin":"bob"}"#).unwrap();
        assert_eq!(change.pay_by.unwrap().0, 1000);
        for (field, body) in [
            ("items", r#"{"refund":true}"#),
            ("items", r#"{"restock":false,"pin":"bob"}"#),
            ("items", r#"{"items":[]}"#),
            ("items[0].quantity", r#"{"items":[{"promotion_id":"A"}]}"#),
            (
                "items[1].promotion_id",
                r#"{"items":[{"promotion_id":"A","quantity":1},{"promotion_id":"A","quantity":0}]}"#,
            ),
            ("take", r#"{"take":[]}"#),
            ("take", r#"{"keys":{"card":"1"}}"#),
            (
                "take[0].promotion_id",
                r#"{"items":[{"promotion_id":"A","quantity":0}],"take":[{"promotion_id":"A","quantity":2}]}"#,
            ),
            ("pay_by", r#"{"pay_by":null}"#),
            ("pin", r#"{"pin":""}"#),
            ("state", r#"{"state":"confirmed"}"#),
        ] {
            let problem = changed(body).unwrap_err();
            assert_eq!(problem.field(), field, "{body}: {}", problem.detail());
        }
    }

    #[test]
    fn each_invalid_field_of_a_cancel_is_named() {
        let many = format!(r#"{{"reason":"user","promotion_ids":["A"{}]}}"#, r#","A""#.repeat(32));
        for (field, body) in [
            ("reason", r#"{"reason":"whim"}"#),
            ("reason", r#"{"reason":"expired"}"#),
            ("reason", "{}"),
            ("refund", r#"{"reason":"user","refund":"yes"}"#),
            ("refund", r#"{"reason":"user","refund":null}"#),
            ("promotion_ids", r#"{"reason":"user","promotion_ids":"A"}"#),
            ("promotion_ids[0]", r#"{"reason":"user","promotion_ids":["a "]}"#),
            ("promotion_ids", many.as_str()),
            ("why", r#"{"reason":"user","why":"so"}"#),
            ("", ""),
        ] {
            let problem = cancelled(body).unwrap_err();
            assert_eq!(problem.field(), field, "{body}: {}", problem.detail());
        }
    }

    #[test]
    fn an_unexpected_body_is_rejected_unless_it_is_empty() {
        check_no_body(b"").unwrap();
        check_no_body(b"{}").unwrap();
        assert_eq!(check_no_body(br#"{"paid":true}"#).unwrap_err().field(), "paid");
        assert!(check_no_body(b"[]").is_err());
    }

    #[test]
    fn ids_of_path_and_query_are_named() {
        assert_eq!(parse_order_target("a%0Ab", None).unwrap_err().field(), "order_id");
        assert_eq!(
            parse_order_target("o-1", Some("promotion_id=a%0Ab")).unwrap_err().field(),
            "promotion_id"
        );
        assert_eq!(
            parse_order_target("o-1", Some("promotion=A")).unwrap_err().field(),
            "promotion"
        );
    }
}
