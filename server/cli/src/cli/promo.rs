//! `qiang promo`: manages promotions, from creation to deletion.

mod call_off;
mod draw_check;
mod field_flags;
mod import;
mod import_report;
mod lines;
mod lines_review;
pub(super) mod list;
mod mapping;
mod mapping_step;
mod parts;
mod plan;
mod questions;
mod restock;
mod shown;
mod terms;
mod verify_draw;

use std::ffi::OsString;

use clap::{Args, Subcommand};
use qiang_consumers::client::url::url_encode;
use qiang_consumers::client::{Client, ClientResponse};
use qiang_consumers::program::Failure;
use qiang_engine::PromotionId;
use serde_json::Value;

use self::call_off::CallOffArgs;
use self::list::ListArgs;
use self::terms::{CreateArgs, UpdateArgs};
use super::Session;
use super::output::Output;
use super::values::Prompt;

#[derive(Debug, Subcommand)]
#[command(
    after_help = "Example:\n  qiang promo create A --quantity 100 --per-pin 2 --ends-at +1d\n  qiang promo list"
)]
pub(crate) enum PromoCommand {
    /// Create a promotion
    #[command(after_help = "Example:\n  qiang promo create A --quantity 100 --ends-at +1d\n  \
        qiang promo create B --quantity 500 --per-pin 2 --per-ip 10 --starts-at +10m --ends-at +2h\n  \
        qiang promo create C --like B --starts-at +24h --ends-at +26h --price 39.90 --original-price 59\n  \
        qiang promo create --file promotion.json\n\n\
        Creation is idempotent: repeating it succeeds, but different terms under the same id are an error.")]
    Create(Box<CreateArgs>),
    /// Show one promotion
    #[command(after_help = "Example:\n  qiang promo get A")]
    Get(PromotionArg),
    /// List promotions
    #[command(
        after_help = "Example:\n  qiang promo list\n  qiang promo list --state sold_out --limit 20\n  \
        qiang promo list --day tomorrow\n  qiang promo list -o csv > promotions.csv"
    )]
    List(ListArgs),
    /// Change a promotion
    #[command(after_help = "Example:\n  qiang promo update A --add-quantity 50\n  \
        qiang promo update A --per-pin 3 --per-ip none --ends-at +2h\n\n\
        Other terms keep their values. Setting a later end reopens a promotion that has ended, \
        and asks first if it was called off. \
        A negative --add-quantity alone removes its unsold units, and it stays ended.")]
    Update(Box<UpdateArgs>),
    /// Stop a promotion: refuse grabs until it is resumed
    #[command(after_help = "Example:\n  qiang promo stop A")]
    Stop(PromotionArg),
    /// Resume a stopped promotion
    #[command(after_help = "Example:\n  qiang promo resume A")]
    Resume(PromotionArg),
    /// Call off a promotion: end it, and release the units of its held orders
    #[command(after_help = "Example:\n  qiang promo call-off A --yes\n  \
        qiang promo call-off A --refund --yes\n\n\
        The command runs until no order is left to release. If it fails or is interrupted, repeat it to continue.")]
    CallOff(CallOffArgs),
    /// Check a promotion's draw: its seed, its ranking and its winners
    #[command(after_help = "Example:\n  qiang promo verify-draw A\n  \
        qiang promo verify-draw A --commitment 9f86d0…\n\n\
        The command ranks all entries in the change feed by the published seed, and checks that they were \
        served in that order: none before the draw, and none ahead of a better-ranked order of equal or smaller \
        quantity. It lists the orders that were moved to the front. The exit code is 6 if the check fails, and 1 before the draw.")]
    VerifyDraw(verify_draw::VerifyDrawArgs),
    /// Create the promotions of a spreadsheet, or of a file of JSON
    #[command(
        after_help = "Example:\n  qiang promo import sale.xlsx --plan sale --time-zone Asia/Shanghai --currency CNY --dry-run\n  \
        qiang promo import sale.csv --plan sale --time-zone +08:00 --column quantity=C --ignore-column D\n  \
        qiang promo import week46.xlsx --plan weekly --time-zone +08:00 --id-from sku,start --slots each\n  \
        qiang promo import promotions.ndjson\n\n\
        A spreadsheet needs the headings 活动编号 (promotion_id) and 数量 (quantity). `promo list -o csv` \
        prints all headings. The time zone and the currency are never guessed.\n\n\
        The command asks about costly mistakes, such as a column that is not read or a price of 0. \
        Without a terminal, it then changes nothing, names the flag that answers each question, \
        and exits with 2.\n\n\
        If any row of a spreadsheet is refused, nothing is created. In a JSON file, only the invalid \
        promotions are refused. In both cases the exit code is 1. It is safe to import a file again: \
        a plan applies only the cells that have changed."
    )]
    Import(Box<import::ImportArgs>),
    /// Delete a promotion permanently; its held orders remain until they are paid or expire
    #[command(after_help = "Example:\n  qiang promo delete A --yes")]
    Delete(PromotionArg),
    /// Discard a promotion that never had an order, so that its id can be used again
    #[command(after_help = "Example:\n  qiang promo discard A --yes")]
    Discard(PromotionArg),
}

/// Identifies a promotion.
#[derive(Debug, Args)]
pub(crate) struct PromotionArg {
    /// The promotion
    #[arg(value_name = "PROMOTION_ID")]
    promotion: PromotionId,
}

/// Runs `command`, which was parsed from `arguments`.
pub(crate) async fn run(
    command: PromoCommand,
    arguments: &[OsString],
    session: &mut Session,
) -> Result<(), Failure> {
    let response = match command {
        PromoCommand::Create(args) => create(&args, session.prompt, &session.client).await?,
        PromoCommand::Get(arg) => session.client.get(&arg.path("")).await?,
        PromoCommand::List(args) => return list::run(&args, session).await,
        PromoCommand::Import(args) => return import::run(&args, session).await,
        PromoCommand::VerifyDraw(args) => return verify_draw::run(&args, session).await,
        PromoCommand::Update(args) => {
            update(&args, arguments, session.prompt, &session.client).await?
        }
        PromoCommand::Stop(arg) => session.client.post(&arg.path("/stop"), None).await?,
        PromoCommand::Resume(arg) => session.client.post(&arg.path("/resume"), None).await?,
        PromoCommand::CallOff(args) => {
            call_off::run(&args, session.prompt, &session.client).await?
        }

        PromoCommand::Delete(arg) => {
            session.prompt.confirm(&format!("Delete promotion {} permanently?", arg.promotion))?;
            session.client.delete(&arg.path("")).await?
        }
        PromoCommand::Discard(arg) => {
            let question = format!("Discard promotion {} and free its id?", arg.promotion);
            session.prompt.confirm(&question)?;
            session.client.post(&arg.path("/discard"), None).await?
        }
    };

    print(&response, &mut session.out)
}

impl PromotionArg {
    fn path(&self, action: &str) -> String {
        path(&self.promotion, action)
    }
}

fn path(promotion: &PromotionId, action: &str) -> String {
    format!("/v1/promotions/{}{action}", url_encode(promotion.as_str()))
}

async fn create(
    args: &CreateArgs,
    prompt: Prompt,
    client: &Client,
) -> Result<ClientResponse, Failure> {
    let model = match &args.like {
        Some(other) => client.get(&path(other, "")).await?.json()?,
        None => Value::Null,
    };
    let body = args.body(&model)?;

    shown::ask_about(body["promotion_id"].as_str().unwrap_or_default(), &body, None, prompt)?;

    let created = client.post("/v1/promotions", Some(&body)).await?;
    shown::print_warnings(&created.json()?, true);
    Ok(created)
}

async fn update(
    args: &UpdateArgs,
    arguments: &[OsString],
    prompt: Prompt,
    client: &Client,
) -> Result<ClientResponse, Failure> {
    if args.ends_in_the_past() {
        prompt.confirm(&format!("End promotion {} now?", args.promotion))?;
    }

    let path = path(&args.promotion, "");
    let before = if prompt.has_person() || args.terms.needs_current_price() {
        client.get(&path).await?.json()?
    } else {
        Value::Null
    };

    let mut change = args.body(&before)?;
    if change["add_quantity"].as_i64() > Some(0) {
        shown::print_added_units(args.promotion.as_str());
    }
    if change.get("ends_at").is_some() && !args.ends_in_the_past() {
        let current: Value = client.get(&path).await?.json()?;
        if current["state"] == "ended" && current["remaining"].as_u64() > Some(0) {
            shown::print_reopened_units(args.promotion.as_str());
        }
        shown::ask_about_reopening(&current, prompt)?;
    }
    shown::ask_about(args.promotion.as_str(), &change, Some(&before), prompt)?;

    // An omitted price depends on the current ones, which may have changed during the question.
    if prompt.has_person() && args.terms.needs_current_price() {
        let current: Value = client.get(&path).await?.json()?;
        change["price"] = args.terms.price(&current["price"])?.into();
    }

    let needs_version =
        change.get("add_quantity").is_some() && change.get("expected_version").is_none();
    let changed = if needs_version {
        restock::send(client, &path, change.clone(), arguments).await?
    } else {
        client.merge(&path, &change).await?
    };

    shown::print_warnings(&changed.json()?, change.get("ends_at").is_some());
    Ok(changed)
}

fn print(response: &ClientResponse, out: &mut Output) -> Result<(), Failure> {
    if response.body.is_empty() {
        return Ok(());
    }
    if out.is_json() {
        return out.json(response.text()?);
    }
    shown::print(response.read()?, out)
}
