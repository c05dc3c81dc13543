//! `qiang changes`: prints the cluster's change feed, and with `--follow` new changes as they are
//! committed.

use std::time::Duration;

use clap::Args;
use qiang_api::request::change_types::change_types_named;
use qiang_consumers::client::change_reader::{ChangeFilter, ChangeReader, feed_end};
use qiang_consumers::program::Failure;
use qiang_engine::{OrderId, PromotionId};

use super::Session;
use super::feed_rows;

/// The long-poll timeout. It adds no latency, because the node responds as soon as it has changes.
const FOLLOW_WAIT: Duration = Duration::from_secs(10);

const PAGE_CHANGES_MAX: u64 = 10_000;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  qiang changes --promotion A\n  \
    qiang changes --after now --follow\n  \
    qiang changes --types order.returned,order.changed -o json\n\n\
    Resuming with --after CURSOR neither skips nor repeats a change. With -o json, each change is one line.")]
pub(crate) struct ChangesArgs {
    /// Only changes after this cursor, or only new changes
    #[arg(long, value_name = "CURSOR|now", value_parser = parse_after)]
    after: Option<After>,
    /// Only changes of these types, such as order.returned or promotion.*
    #[arg(long, value_name = "TYPE,…", value_delimiter = ',', value_parser = parse_type)]
    types: Vec<String>,
    /// Only changes of this promotion and of its orders
    #[arg(long, value_name = "PROMOTION_ID")]
    promotion: Option<PromotionId>,
    /// Only changes of this order
    #[arg(long, value_name = "ORDER_ID")]
    order: Option<OrderId>,
    /// Print at most this many changes
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Keep running and print new changes as they are committed
    #[arg(short, long)]
    follow: bool,
}

#[derive(Debug, Clone, Copy)]
enum After {
    Cursor(u64),
    Now,
}

fn parse_after(text: &str) -> Result<After, &'static str> {
    match text {
        "now" => Ok(After::Now),
        cursor => cursor.parse().map(After::Cursor).map_err(|_| "give a cursor, or `now`"),
    }
}

fn parse_type(name: &str) -> Result<String, String> {
    change_types_named(name).map(|_| name.to_owned())
}

pub(crate) async fn run(args: ChangesArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;

    let (history, end) = feed_end(client).await?;
    let after = match args.after {
        None => 0,
        Some(After::Cursor(cursor)) => cursor,
        Some(After::Now) => end,
    };

    let filter = ChangeFilter {
        types: args.types,
        promotion_id: args.promotion.as_ref().map(ToString::to_string),
        order_id: args.order.as_ref().map(ToString::to_string),
        with_flows: false,
    };
    let mut remaining = args.limit.unwrap_or(u64::MAX);
    let mut reader = ChangeReader::new(client, after, Some(history), filter)
        .with_limit(remaining.min(PAGE_CHANGES_MAX));

    if !out.is_json() {
        out.text(&feed_rows::head(false))?;
    }

    while remaining > 0 {
        let page = if args.follow {
            reader.follow(FOLLOW_WAIT).await?
        } else {
            reader.next(Duration::ZERO).await?
        };

        for (change, _) in page.changes().zip(0..remaining) {
            if out.is_json() {
                out.json_line(change)?;
            } else {
                out.text(&feed_rows::row(&client.read_line(change)?, None))?;
            }
        }

        remaining = remaining.saturating_sub(page.changes().len() as u64);
        // New changes may keep arriving, so stop where the feed ended when the command started.
        if !args.follow && (page.next >= end || page.is_last()) {
            break;
        }
    }
    Ok(())
}
