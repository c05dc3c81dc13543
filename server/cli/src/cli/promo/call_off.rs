//! `qiang promo call-off`: repeats the request until no order is left to release.
//!
//! Invariant: exit code 0 means that the call-off is complete.

use std::time::{Duration, Instant};

use clap::Args;
use qiang_api::reply::order_view::{OrderJson, OrdersPage};
use qiang_api::reply::promotion_view::{CallOffProgressJson, PromotionJson};
use qiang_consumers::client::url::url_encode;
use qiang_consumers::client::{Client, ClientResponse};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{print_stderr, printable, shell_quoted};
use serde_json::json;

use super::PromotionArg;
use crate::cli::progress::{Progress, Stage};
use crate::cli::stalls::Stalls;
use crate::cli::values::Prompt;

/// The confirmation prompt shows the number of orders in each state. Counting one state stops after
/// this time, and the prompt then says "at least".
const COUNT_WITHIN: Duration = Duration::from_secs(3);

const AWAITS_TAKE_OVER: &str = "the cluster waits for its take-over, so nothing was called off. To \
    repeat a lost call-off, book the settled orders first, and then add --recovery. For a new one, \
    run `qiang promo stop` now, and call the sale off after the take-over";

#[derive(Debug, Args)]
pub(crate) struct CallOffArgs {
    #[command(flatten)]
    promotion: PromotionArg,
    /// Release the units of paid orders too
    #[arg(long)]
    refund: bool,
    /// Repeat a lost call-off, also before the take-over. Its changes are marked as recovered, so
    /// that no buyer is refunded twice
    #[arg(long)]
    recovery: bool,
}

/// Asks for confirmation and calls the promotion off. Returns the last response.
pub(super) async fn run(
    args: &CallOffArgs,
    prompt: Prompt,
    client: &Client,
) -> Result<ClientResponse, Failure> {
    let before = client.get(&args.promotion.path("")).await?.read()?;
    if !args.recovery && awaits_take_over(&before) {
        return Err(Failure::Server(AWAITS_TAKE_OVER.to_owned()));
    }

    if args.refund && may_have_free_units(&before) {
        print_unlisted_refunds(args.promotion.promotion.as_str());
    }
    if !prompt.yes {
        prompt.confirm(&question(args, &before, client).await?)?;
    }

    let title = format!("calling off {}", args.promotion.promotion);
    let mut progress = Progress::new(title, "units");
    let total = units_left(&before, args.refund);
    let client = if args.recovery { client.clone().for_recovery() } else { client.clone() };
    let released = release(args, total, &client, &mut progress).await;
    progress.end();
    released
}

/// The node would refuse the call-off too, but with a 503, which [`release`] retries.
fn awaits_take_over(promotion: &PromotionJson<'_>) -> bool {
    let mut obstacles = promotion.buying.iter().flat_map(|buying| &buying.obstacles);
    obstacles.any(|obstacle| obstacle.code == "unavailable")
}

async fn release(
    args: &CallOffArgs,
    mut total: usize,
    client: &Client,
    progress: &mut Progress,
) -> Result<ClientResponse, Failure> {
    let path = args.promotion.path("/call-off");
    let body = json!({"refund": args.refund});

    let mut units_remaining = total;
    let mut stalls = Stalls::default();
    loop {
        progress.show(&Stage::of(total - units_remaining, total));

        let cause = match client.post(&path, Some(&body)).await {
            Ok(response) => {
                let CallOffProgressJson { promotion, done } = response.read()?;
                let before =
                    std::mem::replace(&mut units_remaining, units_left(&promotion, args.refund));
                total = total.max(units_remaining);

                if done {
                    progress.show(&Stage::of(total, total));
                    return Ok(response);
                }
                if units_remaining < before {
                    stalls.reset();
                    continue;
                }
                "the node released no further units; repeat the command to continue".to_owned()
            }
            Err(Failure::Server(cause)) => cause,
            Err(failure) => return Err(failure),
        };

        if !stalls.wait_for_retry().await {
            return Err(Failure::Server(format!(
                "the call-off is unfinished, with up to {units_remaining} units left: {cause}"
            )));
        }
    }
}

fn units_left(promotion: &PromotionJson<'_>, refund: bool) -> usize {
    let paid = if refund { promotion.confirmed } else { 0 };
    // A waiting order counts as one unit, so that clearing a long waiting list shows as progress.
    (promotion.held + u64::from(promotion.waiting.unwrap_or(0)) + paid) as usize
}

/// Whether some paid units may have cost nothing. The price may have been corrected since, so the
/// revenue is checked too. A pool has no revenue from its members, so this holds for it.
fn may_have_free_units(promotion: &PromotionJson<'_>) -> bool {
    let cents = promotion.terms.price.as_ref().map_or(0, |price| price.promotion_cents);
    let net_cents: u128 = promotion
        .revenue
        .revenue
        .iter()
        .map(|total| u128::from(total.paid_cents.saturating_sub(total.refunded_cents)))
        .sum();

    let due_cents = u128::from(promotion.confirmed) * u128::from(cents);
    promotion.confirmed > 0 && (cents == 0 || net_cents < due_cents)
}

/// An order stores a refund only as an amount, so it keeps no trace of units that cost nothing.
fn print_unlisted_refunds(id: &str) {
    print_stderr(printable(&format!(
        "note: units without a price, or at 0, leave no refund in their orders. If such an order \
         keeps another item, it disappears from the orders of {id}. \
         `qiang changes --promotion {}` still lists it",
        shell_quoted(id)
    )));
}

/// The confirmation prompt, with the numbers of held and paid orders.
async fn question(
    args: &CallOffArgs,
    promotion: &PromotionJson<'_>,
    client: &Client,
) -> Result<String, Failure> {
    let id = &args.promotion.promotion;
    let held = describe(args, promotion.held, ("held", "held"), client).await?;
    let paid = describe(args, promotion.confirmed, ("confirmed", "paid"), client).await?;
    let verb = if args.refund { "release" } else { "keep" };
    Ok(format!("End promotion {id}, release {held} and {verb} {paid}?"))
}

/// Describes the promotion's orders in one state, as in `2 held orders (5 units)`.
async fn describe(
    args: &CallOffArgs,
    units: u64,
    (state, adjective): (&str, &str),
    client: &Client,
) -> Result<String, Failure> {
    let promotion_id = args.promotion.promotion.as_str();
    let id = url_encode(promotion_id);
    // With a deadline, the node finds the held orders without passing the closed ones.
    let deadline = if state == "held" { "&pay_before=2500-01-01T00:00:00Z" } else { "" };
    let list = format!("/v1/orders?promotion_id={id}&state={state}{deadline}&limit=1000");

    let started = Instant::now();
    let mut orders = 0;
    let mut path = (units > 0).then(|| list.clone());
    while let Some(next) = &path
        && started.elapsed() < COUNT_WITHIN
    {
        let page: OrdersPage<OrderJson<'_>> = client.get(next).await?.read()?;
        orders +=
            page.orders.iter().filter(|order| order.has_units_of(promotion_id)).count() as u64;
        path = page.next.as_deref().map(url_encode).map(|after| format!("{list}&after={after}"));
    }

    let at_least = if path.is_some() { "at least " } else { "" };
    let [orders_s, units_s] = [orders, units].map(|count| if count == 1 { "" } else { "s" });
    Ok(format!("{at_least}{orders} {adjective} order{orders_s} ({units} unit{units_s})"))
}
