//! Parses the commands that read, confirm, cancel or exchange an order.

use qiang_api::Problem;
use qiang_api::request::cancel_reason::CancelReason;
use qiang_api::request::grab_body::parse_id_arg;
use qiang_api::request::order_change_body::distinct_items;
use qiang_api::request::sale_request::CancelOrder;
use qiang_engine::command::{Exchange, OrderChange};
use qiang_engine::limits::{ITEMS_MAX, QUANTITY_MAX};
use qiang_engine::order::{Item, Items, ReturnReason};
use qiang_engine::{Command, OrderId, PromotionId};

use super::options;

/// `GRAB.ORDER order [promotion]`
pub(super) fn parse_read(args: &[&[u8]]) -> Result<Command, Problem> {
    let (order_id, promotion_hint) = named(args)?;
    Ok(Command::GetOrder { order_id, promotion_hint })
}

/// `GRAB.CONFIRM order [promotion]`
pub(super) fn parse_confirm(args: &[&[u8]]) -> Result<Command, Problem> {
    let (order_id, promotion_hint) = named(args)?;
    Ok(Command::Confirm { order_id, promotion_hint, payment: None })
}

fn named(args: &[&[u8]]) -> Result<(OrderId, Option<PromotionId>), Problem> {
    let order_id = parse_id_arg("order_id", args[1])?;
    let promotion_id = args.get(2).map(|arg| parse_id_arg("promotion_id", arg));
    Ok((order_id, promotion_id.transpose()?))
}

/// `GRAB.CANCEL order reason [REFUND] [NORESTOCK] [MISSING promotion]… [OF promotion …]`
pub(super) fn parse_cancel(args: &[&[u8]]) -> Result<CancelOrder, Problem> {
    let reason = str::from_utf8(args[2]).ok().and_then(CancelReason::of);
    let detail = "must be one of user, stock, downstream";
    let CancelReason(reason) = reason.ok_or_else(|| Problem::invalid("reason", detail))?;

    let is = |arg: &[u8], name: &str| arg.eq_ignore_ascii_case(name.as_bytes());
    let mut refund = false;
    let mut missing: Option<Vec<PromotionId>> = None;
    let mut rest = &args[3..];

    let promotion_ids = loop {
        rest = match rest {
            [] => break Vec::new(),
            [of, ids @ ..] if is(of, "OF") && (1..=ITEMS_MAX).contains(&ids.len()) => {
                break ids
                    .iter()
                    .map(|id| parse_id_arg("promotion_ids", id))
                    .collect::<Result<_, _>>()?;
            }

            [option, rest @ ..] if is(option, "REFUND") && !refund => {
                refund = true;
                rest
            }
            [option, rest @ ..] if is(option, "NORESTOCK") => {
                missing.get_or_insert_default();
                rest
            }
            [option, id, rest @ ..]
                if is(option, "MISSING") && missing.as_ref().map_or(0, Vec::len) < ITEMS_MAX =>
            {
                missing.get_or_insert_default().push(parse_id_arg("missing", id)?);
                rest
            }

            _ => {
                let detail = format!(
                    "after the order and the reason, expected REFUND (for a paid order), NORESTOCK, MISSING with a promotion, or at the end OF with 1 to {ITEMS_MAX} promotions"
                );
                return Err(Problem::invalid("", &detail));
            }
        };
    };

    Ok(CancelOrder {
        order_id: parse_id_arg("order_id", args[1])?,
        reason,
        refund,
        promotion_ids,
        promotion_id: None,
        missing,
    })
}

/// `GRAB.TAKE order promotion quantity [promotion quantity …] [REFUND] [KEY name value …]`
pub(super) fn parse_take(args: &[&[u8]]) -> Result<OrderChange, Problem> {
    let rest = options::parse(&args[2..], "take", "REFUND")?;
    if !(1..=ITEMS_MAX).contains(&rest.items.len()) {
        let detail = format!("needs 1 to {ITEMS_MAX} items, each a promotion and a quantity");
        return Err(Problem::invalid("take", &detail));
    }

    let take = rest.items.iter().enumerate().map(|(at, [id, quantity])| {
        let quantity = str::from_utf8(quantity)
            .ok()
            .and_then(|text| text.parse::<u32>().ok())
            .filter(|units| u64::from(*units) <= QUANTITY_MAX);
        Ok(Item {
            promotion_id: parse_id_arg(&format!("take[{at}].promotion_id"), id)?,
            quantity: quantity.ok_or_else(|| {
                let detail = format!("must be a whole number from 0 to {QUANTITY_MAX}");
                Problem::invalid(&format!("take[{at}].quantity"), &detail)
            })?,
        })
    });

    let exchange = Exchange {
        take: distinct_items("take", take.collect::<Result<_, Problem>>()?, &[])?,
        keys: rest.keys.into_keys(),
    };

    Ok(OrderChange {
        order_id: parse_id_arg("order_id", args[1])?,
        promotion_hint: None,
        items: Items::new(),
        reason: ReturnReason::User,
        refund: rest.has_flag,
        restock: true,
        pay_by: None,
        pin: None,
        exchange: Some(exchange),
        keep_price: false,
        to_front: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cancelled(line: &str) -> Result<CancelOrder, Problem> {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        parse_cancel(&args)
    }

    #[test]
    fn a_cancel_takes_a_reason_and_options() {
        let cancel = cancelled("GRAB.CANCEL o-1 stock").unwrap();
        assert_eq!((cancel.reason, cancel.refund), (ReturnReason::Stock, false));
        let cancel = cancelled("GRAB.CANCEL o-1 user refund of A OF").unwrap();
        assert_eq!((cancel.refund, cancel.promotion_ids.len()), (true, 2));
        assert_eq!(cancel.missing, None);
        let missing = |line| cancelled(line).unwrap().missing.map(|ids| ids.len());
        assert_eq!(missing("GRAB.CANCEL o-1 stock norestock"), Some(0));
        assert_eq!(missing("GRAB.CANCEL o-1 stock MISSING OF MISSING B OF A"), Some(2));
        for wrong in [
            "GRAB.CANCEL o-1 stock MISSING",
            "GRAB.CANCEL o-1 expired",
            "GRAB.CANCEL o-1 user now",
            "GRAB.CANCEL o-1 user OF",
            "GRAB.CANCEL o-1 user OF A REFUND\u{1}",
        ] {
            assert_eq!(cancelled(wrong).unwrap_err().status(), 400, "{wrong}");
        }
    }
}
