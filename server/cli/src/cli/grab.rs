//! `qiang grab`: reserves all items of one order atomically.

use std::net::IpAddr;

use clap::Args;
use qiang_api::reply::order_view::{GrantedJson, WaitingJson};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use qiang_engine::promotion::Channel;
use qiang_engine::{OrderId, Pin};
use serde_json::json;

use super::Session;
use super::cells::{local_time, shown, unit_price};
use super::values::{ItemArg, KeyArg, SkuArg, TotalArg};

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  qiang grab --order o-1 --pin alice --ip 203.0.113.9 --replace --revision 1 \\\n    \
    --sku phone:phone-256 --total phone:449900:CNY phone:1\n\n\
    A retry with the same order id reserves nothing twice. With --replace and a higher revision, other items change \
    the order."
)]
pub(crate) struct GrabArgs {
    /// The order id, which is also the idempotency key
    #[arg(long, value_name = "ORDER_ID")]
    order: OrderId,
    /// The buyer's account id
    #[arg(long)]
    pin: Pin,
    /// The buyer's IP address
    #[arg(long)]
    ip: IpAddr,
    /// The sales channel: app, wechat, qq, web, or one that the cluster's configuration declares
    #[arg(long, default_value = "app")]
    channel: Channel,
    /// If too few units are free, join the promotion's waiting list or enter its draw
    #[arg(long)]
    wait: bool,
    /// A key of the buyer that a promotion may limit, such as device=d-17; can be repeated
    #[arg(long = "key", value_name = "NAME=VALUE")]
    keys: Vec<KeyArg>,
    /// Make the order hold exactly these items, whatever it held before; no items empty it
    #[arg(long, conflicts_with = "wait")]
    replace: bool,
    /// A number that increases with each --replace of the order [default: the time in microseconds]
    #[arg(long, value_name = "NUMBER", requires = "replace")]
    revision: Option<u64>,
    /// A SKU of an item, such as A:red-shirt; the grab is refused unless the promotion has it; can
    /// be repeated
    #[arg(long = "sku", value_name = "PROMOTION:SKU")]
    skus: Vec<SkuArg>,
    /// What the buyer was shown for all units of an item, such as A:39800:CNY; can be repeated
    #[arg(long = "total", value_name = "PROMOTION:CENTS:CURRENCY", requires = "replace")]
    totals: Vec<TotalArg>,
    /// The items to reserve: PROMOTION:QUANTITY, such as A:2; PROMOTION alone is one unit
    #[arg(required_unless_present = "replace", value_name = "ITEM")]
    items: Vec<ItemArg>,
}

pub(crate) async fn run(args: GrabArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;

    let mut items = TotalArg::with_items(&args.totals, &args.items)?;
    for sku in &args.skus {
        sku.add_to(&mut items)?;
    }

    let mut body = json!({
        "order_id": args.order.as_str(),
        "pin": args.pin.as_str(),
        "ip": args.ip.to_string(),
        "channel": args.channel.as_str(),
        "items": items,
    });

    if args.replace {
        let now = jiff::Timestamp::now().as_microsecond().unsigned_abs();
        body["replace"] = json!(true);
        body["revision"] = json!(args.revision.unwrap_or(now));
    }
    if args.wait {
        body["wait"] = json!(true);
    }
    if let Some(keys) = KeyArg::to_json(&args.keys)? {
        body["keys"] = keys;
    }

    let response = client.post("/v1/grabs", Some(&body)).await?;
    if out.is_json() {
        return out.json(response.text()?);
    }

    // The response to a granted order has these fields too, so parse them first.
    let head: WaitingJson<'_> = response.read()?;
    let mut columns = vec!["ORDER", "OUTCOME", "REPLAYED"];
    let mut start = vec![shown(&head.order_id), shown(&head.outcome), shown(head.replayed)];

    if head.outcome == "waiting" {
        columns.push(">POSITION");
        start.push(shown(head.position));
        return out.table(&columns, &[start]);
    }

    let GrantedJson { pay_by, items, changed, .. } = response.read()?;
    if changed {
        print_stderr("warning: the order has changed since this grant: see `qiang order get`");
    }
    if items.is_empty() {
        return out.table(&columns, &[start]);
    }

    let has_prices = items.iter().any(|item| item.price_cents.is_some());
    columns.extend(["PROMOTION", ">QUANTITY", ">REMAINING", "PAY BY"]);
    if has_prices {
        columns.push(">PRICE");
    }

    let mut rows = Vec::new();
    for item in items {
        let mut row = start.clone();
        row.extend([
            shown(item.promotion_id),
            shown(item.quantity),
            shown(item.remaining),
            local_time(pay_by),
        ]);
        if has_prices {
            row.push(shown(unit_price(item.price_cents, item.currency.as_deref())));
        }
        rows.push(row);
    }
    out.table(&columns, &rows)
}
