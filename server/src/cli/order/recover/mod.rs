//! `qiang order recover`: compares a shop's paid orders with qiang's, and books the lost ones.
//!
//! `compare` finds the differences, `plan` decides which holds must give way, and `preview` shows
//! the plan. The node decides whether an order can be booked, and what stock it takes.
//!
//! Invariant: the command keeps no state, and never changes a paid order. So it is safe to run
//! again.

mod compare;
mod plan;
mod preview;

use std::collections::{BTreeSet, HashSet};
use std::iter::zip;
use std::path::PathBuf;

use clap::Args;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use qiang_api::limits::{BODY_BYTES_MAX, PAID_ORDERS_MAX};
use qiang_api::reply::paid_orders::{BookingOutcome, BookingsJson};
use qiang_consumers::client::Client;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{print_stderr, printable};
use qiang_engine::protocol;
use qiang_sheets::cell::time::{self, DateOrder};
use qiang_sheets::file::FileBounds;
use qiang_sheets::paid_orders::{self, PaidOptions, PaidOrder};
use serde_json::{Value, json};

use self::compare::{Comparison, Difference, Finding};
use self::plan::{Booking, Hold, Plan};
use super::list::{OrderQuery, fetch};
use crate::cli::Session;
use crate::cli::output::Output;
use crate::cli::progress::Progress;
use crate::cli::stalls::Stalls;

/// The file is read into memory. This is enough for several million lines.
const FILE_BOUNDS: FileBounds = FileBounds { rows: usize::MAX, bytes: 4 << 30 };

const ROUTE: &str = "/v1/paid-orders";

#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// CSV or XLSX with the columns order_id, pin, ip, channel, promotion_id, quantity, total_cents
    /// and currency, and optionally paid_at and key:NAME
    file: PathBuf,
    /// Book the orders that are paid only in the shop. It needs the role admin
    #[arg(long)]
    repair: bool,
    /// Time zone for times that do not name one, such as Asia/Shanghai or +08:00
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true, value_parser = time::zone)]
    time_zone: Option<TimeZone>,
    /// Whether the month or the day comes first in 2/1/2027, if no other date in the file shows it
    #[arg(long, value_name = "mdy|dmy")]
    date_order: Option<DateOrder>,
    /// The encoding of a text file without a byte-order mark, such as gbk or windows-1252
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// The sheet to read, if a workbook has several with orders
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
}

pub(super) async fn run(args: RecoverArgs, session: &mut Session) -> Result<(), Failure> {
    let orders = args.read_file()?;
    session.out.outlive_reader();
    let Comparison { mut differences, lost } = compare::compare(&orders, &session.client).await?;

    let mut booked = None;
    if args.repair {
        booked = Some(repair(&orders, &lost, &mut differences, session).await?);
    } else {
        let only_in_shop = |order: &&PaidOrder| Difference::of(order, Finding::OnlyInShop);
        differences.extend(lost.iter().map(only_in_shop));
    }

    report(&differences, booked, &mut session.out)?;
    if differences.is_empty() {
        return Ok(());
    }
    Err(Failure::Refused("the shop's paid orders and qiang's differ".to_owned()))
}

impl RecoverArgs {
    fn read_file(&self) -> Result<Vec<PaidOrder>, Failure> {
        let name = self.file.display();
        let unreadable = |why| Failure::Usage(printable(&format!("cannot read {name}: {why}")));
        let options = PaidOptions {
            time_zone: self.time_zone.clone(),
            date_order: self.date_order,
            encoding: self.encoding.clone(),
            sheet: self.sheet.clone(),
            bounds: FILE_BOUNDS,
        };

        let bytes = std::fs::read(&self.file).map_err(|error| unreadable(error.to_string()))?;
        let orders = paid_orders::read(&bytes, &options).map_err(unreadable)?;
        if orders.is_empty() {
            return Err(unreadable("it has no orders, so it names no sale to compare".to_owned()));
        }

        let now = Timestamp::now();
        let is_future = |order: &&PaidOrder| order.paid_at.is_some_and(|at| at.timestamp() > now);
        if let Some(PaidOrder { order_id, .. }) = orders.iter().find(is_future) {
            let why =
                format!("the paid_at of order {order_id} is in the future: check its time zone");
            return Err(unreadable(why));
        }
        Ok(orders)
    }
}

/// Books the `lost` orders after a confirmation, and returns how many are paid now. The others are
/// added to `differences`.
async fn repair(
    orders: &[PaidOrder],
    lost: &[&PaidOrder],
    differences: &mut Vec<Difference>,
    session: &Session,
) -> Result<usize, Failure> {
    let Session { client, prompt, .. } = session;
    if lost.is_empty() {
        return Ok(0);
    }

    let cluster = client.cluster(true).await?;
    if cluster.protocol.is_none_or(|used| used < protocol::RECOVERY) {
        return Err(Failure::Refused(format!(
            "booking needs peer protocol {}, so nothing was done: upgrade all nodes, and run \
             `qiang raft finalize-upgrade`",
            protocol::RECOVERY
        )));
    }

    let mut bookings = Vec::new();
    for (order, outcome) in zip(lost, send(client, lost, true).await?) {
        match outcome {
            BookingOutcome::Bookable { known, stock } => {
                bookings.push(Booking { order, is_known: known, stock });
            }
            outcome => differences.extend(Difference::of_outcome(order, outcome)),
        }
    }

    // Once buyers are back, a hold may belong to a buyer who is paying right now.
    let mut holds = Vec::new();
    if cluster.awaits_take_over() {
        holds = unpaid_holds(client, &plan::short_promotions(&bookings), orders).await?;
    }
    let plan = Plan::of(bookings, holds);
    differences.extend(plan.sold_out.iter().map(|(order, id)| Difference::sold_out(order, id)));
    if plan.orders.is_empty() {
        return Ok(0);
    }

    print_stderr(preview::text(&plan, differences));
    prompt.confirm(&preview::question(&plan))?;

    for holds in plan.expiring.chunks(PAID_ORDERS_MAX) {
        let ids: Vec<&str> = holds.iter().map(|hold| hold.order_id.as_str()).collect();
        post(client, &json!({"expire": ids})).await?;
    }

    let outcomes = zip(&plan.orders, send(client, &plan.orders, false).await?);
    let refused: Vec<_> =
        outcomes.filter_map(|(order, outcome)| Difference::of_outcome(order, outcome)).collect();
    let booked = plan.orders.len() - refused.len();
    differences.extend(refused);
    Ok(booked)
}

/// The held orders of these promotions that the file does not list.
async fn unpaid_holds(
    client: &Client,
    promotion_ids: &BTreeSet<String>,
    paid: &[PaidOrder],
) -> Result<Vec<Hold>, Failure> {
    let mut seen: HashSet<String> = paid.iter().map(|order| order.order_id.clone()).collect();
    let mut holds = Vec::new();
    for id in promotion_ids {
        for order in fetch(client, &OrderQuery::in_state(id, "held")).await?.whole()? {
            if seen.insert(order.order_id.to_string()) {
                holds.push(Hold::of(&order));
            }
        }
    }
    Ok(holds)
}

/// Sends orders in their sequence, and returns the outcome of each.
async fn send(
    client: &Client,
    orders: &[&PaidOrder],
    is_dry_run: bool,
) -> Result<Vec<BookingOutcome>, Failure> {
    let title = if is_dry_run { "checking" } else { "booking" };
    let progress = Progress::new(title.to_owned(), "orders");

    let mut outcomes = Vec::with_capacity(orders.len());
    while outcomes.len() < orders.len() {
        progress.show_on_terminal(outcomes.len(), orders.len());
        let body =
            json!({"orders": next_request(&orders[outcomes.len()..]), "dry_run": is_dry_run});
        let response = post(client, &body).await.inspect_err(|_| progress.end())?;
        outcomes.extend(response.results.into_iter().map(|result| result.outcome));
    }

    progress.end();
    Ok(outcomes)
}

/// As many of the orders as one request may have, and at least one.
fn next_request(orders: &[&PaidOrder]) -> Vec<Value> {
    let mut bytes = 0;
    let mut request = Vec::new();
    for order in orders.iter().take(PAID_ORDERS_MAX) {
        let order = json!(order);
        bytes += order.to_string().len();
        if bytes > BODY_BYTES_MAX / 2 && !request.is_empty() {
            break;
        }
        request.push(order);
    }
    request
}

/// Repeats a request through a failover.
async fn post(client: &Client, body: &Value) -> Result<BookingsJson, Failure> {
    let mut stalls = Stalls::default();
    loop {
        match client.post(ROUTE, Some(body)).await {
            Ok(response) => return response.read(),
            Err(Failure::Server(cause) | Failure::Connect(cause)) => {
                if !stalls.wait_for_retry().await {
                    return Err(Failure::Server(format!(
                        "the recovery is unfinished, so repeat the command: {cause}"
                    )));
                }
            }
            Err(failure) => return Err(failure),
        }
    }
}

fn report(
    differences: &[Difference],
    booked: Option<usize>,
    out: &mut Output,
) -> Result<(), Failure> {
    if out.is_json() {
        return out.json(&json!({"booked": booked, "differences": differences}).to_string());
    }

    for difference in differences {
        out.text(&printable(&difference.to_string()))?;
    }
    if let Some(booked) = booked {
        out.text(&format!("Orders booked: {booked}"))?;
    }
    out.text(&format!("Orders that differ: {}", differences.len()))
}
