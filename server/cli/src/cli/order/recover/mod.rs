//! `qiang order recover`: compares a shop's paid orders with qiang's, and books the lost ones.
//!
//! `sales` checks the file against its sales, and `compare` finds the differences. `plan` decides
//! which holds must give way, and `preview` shows the plan. The node decides whether an order can
//! be booked, and what stock it takes. Only `sales` refuses the units of a call-off.
//!
//! Invariant: the command keeps no state, and never changes a paid order. So it is safe to run
//! again.

mod compare;
mod difference;
mod plan;
mod preview;
mod sales;

use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::io::Read;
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
use qiang_sheets::SheetError;
use qiang_sheets::cell::time::{self, DateOrder};
use qiang_sheets::file::FileBounds;
use qiang_sheets::paid_orders::{self, PaidFile, PaidOptions, PaidOrder};
use serde_json::{Value, json};

use self::compare::{Comparison, Lost};
use self::difference::{Difference, Finding};
use self::plan::{Booking, Hold, Plan};
use self::sales::Sales;
use super::list::{OrderQuery, fetch};
use crate::cli::Session;
use crate::cli::output::Output;
use crate::cli::progress::Progress;
use crate::cli::stalls::Stalls;

/// The file is read into memory. The bytes are enough for these rows, also in an unpacked workbook.
const FILE_BOUNDS: FileBounds = FileBounds { rows: 1_000_000, bytes: 1 << 30 };

const ROUTE: &str = "/v1/paid-orders";

const CONTRADICTS: &str = "the file contradicts qiang, so nothing was booked. Correct the export, \
    or repeat the lost exchanges. If the file is right, add --ignore-contradictions";

#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// CSV or XLSX with the columns order_id, pin, ip, channel, promotion_id, quantity, total_cents
    /// and currency, and optionally paid_at and key:NAME
    file: PathBuf,
    /// Book the orders that are paid only in the shop. It needs the role admin
    #[arg(long)]
    repair: bool,
    /// Book even if the file contradicts qiang. Paid orders still do not change
    #[arg(long, requires = "repair")]
    ignore_contradictions: bool,
    /// A column that is not read, such as a ticket number. Repeat the flag for each
    #[arg(long, value_name = "HEADING")]
    ignore_column: Vec<String>,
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
    let mut file = args.read_file().map_err(|why| args.unreadable(&why))?;
    session.out.outlive_reader();
    if args.repair {
        require_admin(&session.client).await?;
    }

    let sales = Sales::fetch(&file.orders, &session.client).await?;
    sales.check_sizes(&file.orders).map_err(|why| args.unreadable(&why))?;
    sales.match_keys(&mut file).map_err(|why| args.unreadable(&why))?;
    if file.added_rows.count > 0 {
        print_stderr(preview::added_rows(&file.added_rows));
    }

    let Comparison { mut differences, lost } =
        compare::compare(&file.orders, &sales, &session.client).await?;
    if !args.repair {
        differences.extend(lost.into_iter().map(only_in_shop));
        return report(&differences, None, &mut session.out);
    }

    let (lost, bookings) = check(lost, &sales, &mut differences, &session.client).await?;
    let has_contradiction = differences.iter().any(|difference| difference.is_contradiction)
        || lost.iter().any(|lost| lost.contradiction.is_some());
    if has_contradiction && !args.ignore_contradictions && !lost.is_empty() {
        differences.extend(lost.into_iter().map(only_in_shop));
        print_differences(&differences, Some(0), &mut session.out)?;
        return Err(Failure::Refused(CONTRADICTS.to_owned()));
    }

    let booked = book(bookings, &lost, &file.orders, &sales, &mut differences, session).await?;
    report(&differences, Some(booked), &mut session.out)
}

impl RecoverArgs {
    fn unreadable(&self, why: &str) -> Failure {
        Failure::Usage(printable(&format!("cannot read {}: {why}", self.file.display())))
    }

    fn read_file(&self) -> Result<PaidFile, String> {
        let options = PaidOptions {
            time_zone: self.time_zone.clone(),
            date_order: self.date_order,
            encoding: self.encoding.clone(),
            sheet: self.sheet.clone(),
            ignored_columns: self.ignore_column.clone(),
            bounds: FILE_BOUNDS,
        };

        let bytes = self.read_bytes().map_err(|error| error.to_string())?.ok_or_else(|| {
            SheetError::TooLarge(format!("more than {} MiB", FILE_BOUNDS.bytes >> 20)).to_string()
        })?;
        let file = paid_orders::read(&bytes, &options)?;
        if file.orders.is_empty() {
            return Err("it has no orders, so it names no sale to compare".to_owned());
        }

        let now = Timestamp::now();
        let is_future = |order: &&PaidOrder| order.paid_at.is_some_and(|at| at.timestamp() > now);
        if let Some(PaidOrder { order_id, .. }) = file.orders.iter().find(is_future) {
            return Err(format!(
                "the paid_at of order {order_id} is in the future: check its time zone"
            ));
        }
        Ok(file)
    }

    /// `None` if the file is too large. A pipe has no size, so the read is limited too.
    fn read_bytes(&self) -> std::io::Result<Option<Vec<u8>>> {
        let bytes_max = FILE_BOUNDS.bytes as u64;
        let file = File::open(&self.file)?;
        if file.metadata()?.len() > bytes_max {
            return Ok(None);
        }

        let mut bytes = Vec::new();
        file.take(bytes_max + 1).read_to_end(&mut bytes)?;
        Ok((bytes.len() <= FILE_BOUNDS.bytes).then_some(bytes))
    }
}

/// Checks the token first. The refusal of a read would name roles that cannot book.
async fn require_admin(client: &Client) -> Result<(), Failure> {
    let token = client.get("/v1/token").await?.json()?;
    if token["roles"].as_array().is_some_and(|roles| roles.contains(&json!("admin"))) {
        return Ok(());
    }
    Err(Failure::Unauthorised("booking needs the role `admin`, so nothing was done".to_owned()))
}

fn only_in_shop(lost: Lost<'_>) -> Difference {
    Difference::of(&lost.order.order_id, Finding::OnlyInShop).with_contradiction(lost.contradiction)
}

/// Returns the `lost` orders that a node would book and that no call-off refuses, and what each
/// takes. The others are added to `differences`.
async fn check<'a>(
    lost: Vec<Lost<'a>>,
    sales: &Sales,
    differences: &mut Vec<Difference>,
    client: &Client,
) -> Result<(Vec<Lost<'a>>, Vec<Booking<'a>>), Failure> {
    if !lost.is_empty()
        && client.cluster(true).await?.protocol.is_none_or(|used| used < protocol::RECOVERY)
    {
        return Err(Failure::Refused(format!(
            "booking needs peer protocol {}, so nothing was done: upgrade all nodes, and run \
             `qiang raft finalize-upgrade`",
            protocol::RECOVERY
        )));
    }

    let orders: Vec<&PaidOrder> = lost.iter().map(|lost| lost.order).collect();
    let mut bookable = Vec::new();
    let mut bookings = Vec::new();
    for (lost, outcome) in zip(lost, send(client, &orders, true).await?) {
        match outcome {
            BookingOutcome::Bookable { known, stock } => {
                let booking = Booking { order: lost.order, is_known: known, stock };
                if let Some(refused) = sales.refusal(&booking) {
                    differences.push(refused.with_contradiction(lost.contradiction));
                } else {
                    bookings.push(booking);
                    bookable.push(lost);
                }
            }
            BookingOutcome::Refused { reason, .. } if reason == BookingOutcome::OTHER_LINES => {
                differences.extend(compare::compare_unlisted(lost.order, client).await?);
            }
            outcome => {
                let refused = Difference::of_outcome(lost.order, outcome);
                differences.extend(refused.map(|it| it.with_contradiction(lost.contradiction)));
            }
        }
    }
    Ok((bookable, bookings))
}

/// Books what fits, after a confirmation, and returns how many orders are paid now. The others are
/// added to `differences`. `listed` has all orders of the file.
async fn book(
    bookings: Vec<Booking<'_>>,
    lost: &[Lost<'_>],
    listed: &[PaidOrder],
    sales: &Sales,
    differences: &mut Vec<Difference>,
    session: &Session,
) -> Result<usize, Failure> {
    let Session { client, prompt, .. } = session;
    if bookings.is_empty() {
        return Ok(0);
    }

    // Once buyers are back, a hold may belong to a buyer who is paying right now.
    let mut holds = None;
    if client.cluster(true).await?.awaits_take_over() {
        holds = Some(unpaid_holds(client, &plan::short_promotions(&bookings), listed).await?);
    }
    let plan = Plan::of(bookings, holds);
    for (order, id) in &plan.sold_out {
        differences.push(Difference::refused(order, "sold_out", Some(id)));
    }
    if plan.orders.is_empty() {
        return Ok(0);
    }

    print_stderr(preview::text(&plan, lost, sales, differences));
    prompt.confirm(&preview::question(&plan))?;

    let unpaid = plan.expiring.iter().map(|hold| &hold.order_id);
    let swapping = plan.swapping.iter().map(|order| &order.order_id);
    let expiring: Vec<&String> = unpaid.chain(swapping).collect();
    for order_ids in expiring.chunks(PAID_ORDERS_MAX) {
        post(client, &json!({"expire": order_ids})).await?;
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

/// Prints the result, and fails if orders differ.
fn report(
    differences: &[Difference],
    booked: Option<usize>,
    out: &mut Output,
) -> Result<(), Failure> {
    print_differences(differences, booked, out)?;
    if differences.is_empty() {
        return Ok(());
    }
    Err(Failure::Refused("the shop's paid orders and qiang's differ".to_owned()))
}

fn print_differences(
    differences: &[Difference],
    booked: Option<usize>,
    out: &mut Output,
) -> Result<(), Failure> {
    if out.is_json() {
        return out.json(&json!({"booked": booked, "differences": differences}).to_string());
    }

    // The contradictions come last, where a long list does not hide them.
    let (contradictions, others): (Vec<_>, Vec<_>) =
        differences.iter().partition(|difference| difference.is_contradiction);
    for difference in others.iter().chain(&contradictions) {
        out.text(&printable(&difference.to_string()))?;
    }

    if let Some(booked) = booked {
        out.text(&format!("Orders booked: {booked}"))?;
    }
    out.text(&format!("Orders that differ: {}", differences.len()))
}
