//! `qiang order`: shows, lists, changes, confirms, cancels and recovers orders.

mod list;
mod recover;

use clap::{ArgGroup, Args, Subcommand};
use qiang_api::reply::money_json::RefundJson;
use qiang_api::reply::order_view::{ItemJson, OrderJson};
use qiang_consumers::client::url::{url_encode, with_query};
use qiang_consumers::client::{Client, ClientResponse, Received};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use qiang_engine::{OrderId, Pin, PromotionId};
use qiang_sheets::write::CsvTable;
use serde_json::{Map, Value, json};

use self::list::{INCOMPLETE, OrderList, OrderQuery, fetch, with_members};
use super::Session;
use super::cells::{money_cell, shown, time_cell, unit_price};
use super::output::Output;
use super::values::{ItemArg, KeptArg, KeyArg, TimeArg, TotalArg};

#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  qiang order get o-1\n  qiang order list --pin alice")]
pub(crate) enum OrderCommand {
    /// Show an order
    #[command(after_help = "Example:\n  qiang order get o-1")]
    Get(OrderArgs),
    /// List orders, newest first
    #[command(after_help = "Example:\n  qiang order list --pin alice\n  \
        qiang order list --promotion A -o csv > orders.csv\n  \
        qiang order list --promotion A --state held --pay-before +5m\n\n\
        With --pay-before, the earliest payment deadline comes first. The waiting \
        orders of one promotion are listed by position.")]
    List(ListOrdersArgs),
    /// Confirm that an order was paid
    #[command(after_help = "Example:\n  qiang order confirm o-1\n\n\
        This is for staff. A shop reports its payments with a settle.")]
    Confirm(ConfirmArgs),
    /// Change an order: release, exchange or add units, extend the reservation, or transfer it to
    /// another buyer
    #[command(after_help = "Example:\n  qiang order update o-1 --keep case:0 --refund\n  \
        qiang order update o-1 --keep size-M:0 --take size-L:1\n  \
        qiang order update o-1 --pay-by +10m\n  qiang order update o-1 --pin bob\n\n\
        All changes are applied atomically.")]
    Update(UpdateOrderArgs),
    /// Cancel (roll back) an order and release its units
    #[command(
        after_help = "Example:\n  qiang order cancel o-1\n  qiang order cancel o-1 --no-restock\n\n\
        A cancellation that arrives before its grab blocks that grab, if you list the promotions with --promotions."
    )]
    Cancel(CancelArgs),
    /// Cancel an order even if it was paid
    #[command(
        after_help = "Example:\n  qiang order refund o-1\n  qiang order update o-1 --keep case:0 --refund\n\n\
        The second command refunds only one item. qiang records the refund; your shop pays the buyer."
    )]
    Refund(RefundArgs),
    /// Compare your shop's paid orders with qiang's, and book those that qiang has lost
    #[command(
        after_help = "Example:\n  qiang order recover paid.csv\n  qiang order recover paid.csv --repair\n\n\
        Without --repair, nothing changes. The exit code is 1 while orders differ."
    )]
    Recover(recover::RecoverArgs),
}

/// Identifies an order.
#[derive(Debug, Args)]
pub(crate) struct OrderArgs {
    /// The order
    #[arg(value_name = "ORDER_ID")]
    order: OrderId,
    /// A promotion of the order; distinguishes two orders with the same id, which old data may
    /// contain
    #[arg(long, value_name = "PROMOTION_ID")]
    promotion: Option<PromotionId>,
}

#[derive(Debug, Args)]
pub(crate) struct ListOrdersArgs {
    /// Only orders with units of this promotion
    #[arg(long, value_name = "PROMOTION_ID")]
    promotion: Option<PromotionId>,
    /// Only orders of this buyer account id
    #[arg(long)]
    pin: Option<Pin>,
    /// Only orders in this state
    #[arg(long, value_parser = ["held", "confirmed", "returned", "waiting"])]
    state: Option<String>,
    /// Only held orders whose payment deadline is before this time: RFC 3339, or +10m from now
    #[arg(long, value_name = "TIME")]
    pay_before: Option<TimeArg>,
    /// List at most this many orders; all by default
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

#[derive(Debug, Args)]
#[group(id = "change", multiple = true, required = true, args = ["keep", "take", "pay_by", "pin", "position"])]
#[command(group = ArgGroup::new("units").multiple(true).args(["keep", "take"]))]
pub(crate) struct UpdateOrderArgs {
    #[command(flatten)]
    order: OrderArgs,
    /// Units that the order keeps of a promotion; the rest are released, or no longer awaited
    #[arg(long, value_name = "PROMOTION_ID:UNITS")]
    keep: Vec<KeptArg>,
    /// Units that the order has of a promotion afterwards; may be more than now, or a new promotion
    #[arg(long, value_name = "PROMOTION_ID:UNITS")]
    take: Vec<KeptArg>,
    /// A key of the buyer, if a promotion in --take limits it; can be repeated
    #[arg(long = "key", value_name = "NAME=VALUE", requires = "take")]
    keys: Vec<KeyArg>,
    /// Swap paid units one for one at the price that was paid, also after the promotion's end;
    /// nothing is refunded
    #[arg(long, requires = "take")]
    keep_price: bool,
    /// Move a waiting order to the front of its list; the only position is 1
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1))]
    position: Option<u32>,
    /// Release units even if they were paid
    #[arg(long, requires = "units")]
    refund: bool,
    /// Do not return the released units to stock
    #[arg(long, requires = "units")]
    no_restock: bool,
    /// The new payment deadline (reservation expiry): RFC 3339, or +10m from now
    #[arg(long, value_name = "TIME")]
    pay_by: Option<TimeArg>,
    /// Transfer the order to this buyer account id
    #[arg(long)]
    pin: Option<Pin>,
}

#[derive(Debug, Args)]
pub(crate) struct ConfirmArgs {
    #[command(flatten)]
    order: OrderArgs,
    /// What the buyer paid for all units of an item, such as A:39800:CNY; can be repeated
    #[arg(long = "total", value_name = "PROMOTION:CENTS:CURRENCY", requires = "items")]
    totals: Vec<TotalArg>,
    /// The items that were paid for, such as A:2; the rest is released. A late payment needs them
    #[arg(value_name = "ITEM")]
    items: Vec<ItemArg>,
}

#[derive(Debug, Args)]
pub(crate) struct RefundArgs {
    #[command(flatten)]
    order: OrderArgs,
    /// The reason for the cancellation
    #[arg(long, value_enum, default_value_t = ReasonArg::User)]
    reason: ReasonArg,
}

#[derive(Debug, Args)]
pub(crate) struct CancelArgs {
    #[command(flatten)]
    order: OrderArgs,
    /// The reason for the cancellation [default: user, or stock with --no-restock or --missing]
    #[arg(long, value_enum)]
    reason: Option<ReasonArg>,
    /// Cancel the order even if it was paid; for a plain refund, use `qiang order refund`
    #[arg(long)]
    refund: bool,
    /// Do not return the order's units to stock
    #[arg(long)]
    no_restock: bool,
    /// Do not return this promotion's units to stock, but return all others; can be repeated
    #[arg(long, value_name = "PROMOTION_ID")]
    missing: Vec<PromotionId>,
    /// The order's promotions, for a cancellation that may arrive before its grab
    #[arg(long, value_name = "PROMOTION_ID", value_delimiter = ',')]
    promotions: Vec<PromotionId>,
    /// Like --promotions, for a single id that may contain a comma
    #[arg(long, value_name = "PROMOTION_ID")]
    of: Vec<PromotionId>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
enum ReasonArg {
    /// The buyer changed their mind
    User,
    /// The warehouse is out of stock
    Stock,
    /// A later step of the order failed
    Downstream,
}

pub(crate) async fn run(command: OrderCommand, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let response = match command {
        OrderCommand::Get(order) => client.get(&order.path("")).await?,
        OrderCommand::List(args) => return list(&args, client, out).await,
        OrderCommand::Recover(args) => return recover::run(args, session).await,
        OrderCommand::Update(args) => client.patch(&args.order.path(""), &args.body()?).await?,

        OrderCommand::Confirm(args) => {
            let body = json!({"items": TotalArg::with_items(&args.totals, &args.items)?});
            let body = (!args.items.is_empty()).then_some(&body);
            client.post(&args.order.path("/confirm"), body).await?
        }

        OrderCommand::Cancel(args) => {
            client.post(&args.order.path("/cancel"), Some(&args.body())).await?
        }
        OrderCommand::Refund(args) => refund(&args, client).await?,
    };
    print(&response, out)
}

/// Cancels an order even if it was paid. If nothing is refunded, prints why.
async fn refund(args: &RefundArgs, client: &Client) -> Result<ClientResponse, Failure> {
    // Before the cluster writes postings, a returned order does not show that it was paid.
    let before = client.get(&args.order.path("")).await?;
    let before: Received<OrderJson<'_>> = before.read()?;

    let body = json!({"reason": args.reason, "refund": true});
    let response = client.post(&args.order.path("/cancel"), Some(&body)).await?;
    let order: Received<OrderJson<'_>> = response.read()?;

    match &*before.view.state {
        "returned" if before.view.reusable == Some(true) => {
            print_stderr("the order was not paid, and now cannot be held again");
        }
        "returned" => print_stderr("the order was already returned, so nothing changed"),
        "confirmed" => {}
        _ if order.view.confirmed_at.is_some() => {}
        _ => print_stderr("the order was not paid, so it is cancelled without a refund"),
    }
    Ok(response)
}

/// Fetches all pages and prints them as one list.
async fn list(args: &ListOrdersArgs, client: &Client, out: &mut Output) -> Result<(), Failure> {
    let pay_before = args.pay_before.map(TimeArg::to_json);
    let query = OrderQuery {
        promotion_id: args.promotion.as_ref().map(ToString::to_string),
        pin: args.pin.as_ref().map(ToString::to_string),
        state: args.state.clone(),
        pay_before: pay_before.as_ref().and_then(Value::as_str).map(str::to_owned),
        limit: args.limit.map(|limit| limit as usize),
    };

    let OrderList { orders, next, may_be_incomplete } = fetch(client, &query).await?;
    if may_be_incomplete {
        print_stderr(format_args!("warning: {INCOMPLETE}"));
    }

    let (views, orders): (Vec<_>, Vec<_>) =
        orders.into_iter().map(|order| (order.view, order.json)).unzip();
    if out.is_json() {
        return out.json(&json!({"orders": orders, "next": next}).to_string());
    }
    if out.is_csv() {
        let only = match &query.promotion_id {
            Some(id) => Some(with_members(client, id).await?),
            None => None,
        };
        return out.csv(&CsvTable::Orders(only), &orders);
    }

    if args.state.as_deref() == Some("waiting") {
        let columns = [">POSITION", "ORDER", "PIN", "ITEMS", "JOINED AT"];
        return out.table(&columns, &views.iter().map(entry_row).collect::<Vec<_>>());
    }

    let row = |order: &OrderJson<'_>| {
        vec![
            shown(&order.order_id),
            shown(&order.state),
            shown(&order.pin),
            items(order).join(","),
            time_cell(order.pay_by),
            time_cell(order.confirmed_at),
            shown(refunds(order)),
        ]
    };
    let columns = ["ORDER", "STATE", "PIN", "ITEMS", "PAY BY", "PAID AT", "REFUNDED"];
    out.table(&columns, &views.iter().map(row).collect::<Vec<_>>())
}

fn entry_row(order: &OrderJson<'_>) -> Vec<String> {
    let listing = order.listing.as_ref();
    vec![
        shown(listing.and_then(|listing| listing.position)),
        shown(&order.order_id),
        shown(&order.pin),
        items(order).join(","),
        time_cell(listing.and_then(|listing| listing.joined_at)),
    ]
}

impl UpdateOrderArgs {
    fn body(&self) -> Result<Value, Failure> {
        let mut body = Map::new();
        let mut set = |name: &str, value: Option<Value>| {
            if let Some(value) = value {
                body.insert(name.to_owned(), value);
            }
        };

        for (name, arguments) in [("items", &self.keep), ("take", &self.take)] {
            let items = arguments.iter().map(KeptArg::to_json);
            set(name, (!arguments.is_empty()).then(|| items.collect()));
        }
        set("keys", KeyArg::to_json(&self.keys)?);
        set("keep_price", self.keep_price.then_some(json!(true)));
        set("position", self.position.map(Value::from));
        set("refund", self.refund.then_some(json!(true)));
        set("restock", self.no_restock.then_some(json!(false)));
        set("pay_by", self.pay_by.map(TimeArg::to_json));
        set("pin", self.pin.as_ref().map(|pin| json!(pin.as_str())));
        Ok(Value::Object(body))
    }
}

impl CancelArgs {
    fn body(&self) -> Value {
        // The reason `user` may count against the buyer, who is not at fault for missing stock.
        let default_reason = if self.no_restock || !self.missing.is_empty() {
            ReasonArg::Stock
        } else {
            ReasonArg::User
        };

        let mut body = json!({"reason": self.reason.unwrap_or(default_reason)});
        if self.refund {
            body["refund"] = json!(true);
        }
        if self.no_restock {
            body["restock"] = json!(false);
        }
        if !self.missing.is_empty() {
            body["missing"] = json!(self.missing);
        }

        let ids: Vec<&str> =
            self.promotions.iter().chain(&self.of).map(PromotionId::as_str).collect();
        if !ids.is_empty() {
            body["promotion_ids"] = json!(ids);
        }
        body
    }
}

impl OrderArgs {
    fn path(&self, action: &str) -> String {
        let path = format!("/v1/orders/{}{action}", url_encode(self.order.as_str()));
        let promotion = self.promotion.as_ref().map(ToString::to_string);
        with_query(&path, &[("promotion_id", promotion)])
    }
}

/// The items in command-line syntax, such as `A:1`.
fn items(order: &OrderJson<'_>) -> Vec<String> {
    let text = |item: &ItemJson<'_>| format!("{}:{}", shown(&item.promotion_id), item.quantity);
    order.items.iter().map(text).collect()
}

/// The refunded amount for each promotion of the order, such as `A:5.00 CNY`.
fn refunds(order: &OrderJson<'_>) -> Vec<String> {
    let text = |refund: &RefundJson<'_>| {
        let amount = money_cell(refund.refunded_cents, &refund.currency);
        format!("{}:{amount}", refund.promotion_id)
    };
    order.refunds.iter().map(text).collect()
}

fn print(response: &ClientResponse, out: &mut Output) -> Result<(), Failure> {
    if out.is_json() {
        return out.json(response.text()?);
    }

    let Received::<OrderJson<'_>> { view, mut json } = response.read()?;
    json["items"] = items(&view).into();
    if view.items.iter().any(|item| item.price_cents.is_some()) {
        let price = |item: &ItemJson<'_>| unit_price(item.price_cents, item.currency.as_deref());
        json["prices"] = view.items.iter().map(price).collect();
    }
    if !view.refunds.is_empty() {
        json["refunds"] = refunds(&view).into();
    }

    let first = [
        "order_id",
        "state",
        "position",
        "joined_at",
        "reason",
        "pin",
        "ip",
        "channel",
        "items",
        "missing",
        "prices",
        "refunds",
        "granted_at",
        "pay_by",
        "confirmed_at",
        "closed_at",
    ];
    out.members(&json, &first)
}
