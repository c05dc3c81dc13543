//! `qiang promo verify-draw`: checks a promotion's draw against the change feed.
//!
//! Invariant: the command succeeds only if it has read every change since the promotion's creation.

use std::time::Duration;

use clap::Args;
use qiang_api::reply::change_json::FeedLineJson;
use qiang_api::reply::cursor::Cursor;
use qiang_api::reply::promotion_view::PromotionJson;
use qiang_api::reply::time::Time;
use qiang_consumers::client::Client;
use qiang_consumers::client::change_reader::{ChangeFilter, ChangeReader, feed_end};
use qiang_consumers::program::Failure;
use qiang_engine::PromotionId;
use serde_json::json;

use super::draw_check::DrawCheck;
use super::path;
use crate::cli::Session;
use crate::cli::cells::{local_time, shown};

/// How long to wait for the draw to appear in the change feed, which may lag on a follower.
const CATCH_UP_WAIT: Duration = Duration::from_secs(5);

/// The binary search for the creation ends when its bounds are at most one log entry apart.
const SEARCH_PRECISION: u64 = Cursor::start_of_entry(1).0;

/// The changes that decide who waits and who is served.
const TYPES: [&str; 6] = [
    "promotion.created",
    "promotion.changed",
    "order.waiting",
    "order.changed",
    "order.granted",
    "order.returned",
];

#[derive(Debug, Args)]
pub(crate) struct VerifyDrawArgs {
    /// The promotion
    #[arg(value_name = "PROMOTION_ID")]
    promotion: PromotionId,
    /// The commitment that was published before the draw; defaults to the one in the change feed
    #[arg(long, value_name = "HEX")]
    commitment: Option<String>,
}

/// Checks the draw, and prints its winners.
pub(super) async fn run(args: &VerifyDrawArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let id = &args.promotion;
    let promotion: PromotionJson<'_> = client.get(&path(id, "")).await?.read()?;
    let Some(draw) = promotion.terms.draw else {
        return Err(Failure::Refused(format!("promotion {id} has no draw")));
    };
    let Some(seed) = draw.seed.map(|seed| seed.to_string()) else {
        let at = local_time(draw.at);
        return Err(Failure::Refused(format!(
            "promotion {id} has not been drawn; its draw is set for {at}"
        )));
    };

    // Check the seed against the known commitments before reading the change feed.
    let start = |commitment: &str| {
        DrawCheck::new(id.as_str(), &seed, commitment).map_err(|fault| invalid(id, &fault))
    };
    start(&draw.commitment.to_string())?;
    if let Some(commitment) = &args.commitment {
        start(commitment)?;
    }

    let check = replay(client, id, promotion.created_at, start).await?;
    if let Some(fault) = &check.fault {
        return Err(invalid(id, fault));
    }

    let entries = check.entries();
    let moved = check.moved.clone();
    let winners = check.into_winners();
    if out.is_json() {
        let winners =
            winners.iter().map(|(rank, order_id)| json!({"rank": rank, "order_id": order_id}));
        let report = json!({
            "promotion_id": id, "commitment": draw.commitment, "seed": seed,
            "entries": entries, "winners": winners.collect::<Vec<_>>(), "moved": moved,
        });
        return out.json(&report.to_string());
    }

    let row = |(rank, order_id): &(usize, String)| vec![rank.to_string(), shown(order_id)];
    out.table(&[">RANK", "ORDER"], &winners.iter().map(row).collect::<Vec<_>>())?;
    out.text(&format!(
        "The draw is valid: the seed matches the commitment, and {} of {entries} orders were served in the order of their ranks.",
        winners.len()
    ))?;
    moved.iter().try_for_each(|order_id| {
        let order_id = shown(order_id);
        out.text(&format!("Order {order_id} was moved to the front, regardless of its rank; `qiang audit --order` shows by whom."))
    })
}

fn invalid(id: &PromotionId, fault: &str) -> Failure {
    Failure::Check(format!("the draw of promotion {id} is not valid: {fault}"))
}

/// Replays the promotion's changes into a `DrawCheck`. `start` creates that check, and receives the
/// commitment from the promotion's creation event.
async fn replay(
    client: &Client,
    id: &PromotionId,
    created_at: Time,
    start: impl Fn(&str) -> Result<DrawCheck, Failure>,
) -> Result<DrawCheck, Failure> {
    let (history, end) = feed_end(client).await?;
    let filter = ChangeFilter {
        types: TYPES.map(str::to_owned).into(),
        promotion_id: Some(id.to_string()),
        ..ChangeFilter::default()
    };

    let reader_after =
        |after| ChangeReader::new(client, after, Some(history.clone()), filter.clone());
    let mut after = cursor_before(client, &history, end, created_at).await?;
    let mut reader = reader_after(after);

    let mut check = None::<DrawCheck>;
    let mut wait = Duration::ZERO;
    loop {
        let page = reader.next(wait).await?;
        for change in page.changes() {
            let change: FeedLineJson = client.read_line(change)?;
            // Compare the time too, because a purged promotion may have had the same id.
            if change.kind == "promotion.created" && change.at == created_at {
                check = Some(start(&shown(change.draw.map(|draw| draw.commitment)))?);
            } else if let Some(check) = &mut check {
                check.apply(&change);
            }
        }

        if page.next < end && !page.is_last() {
            continue;
        }
        if let Some(check) = check.take_if(|check| check.is_drawn) {
            return Ok(check);
        }

        if check.is_none() && after > 0 {
            // The search by time missed the creation, as a clock was set back. Read from the start.
            after = 0;
            reader = reader_after(after);
        } else if page.changes().len() > 0 || wait.is_zero() {
            wait = CATCH_UP_WAIT;
        } else {
            let missing = if check.is_some() { "draw" } else { "creation" };
            return Err(Failure::Server(format!(
                "cannot check the winners: the change feed of {} lacks the {missing} of promotion {id}; \
                 the node may be behind, the changes may have been purged, or the cluster was restored",
                client.server()
            )));
        }
    }
}

/// Finds a cursor shortly before `time` by binary search, so that the older log need not be read.
async fn cursor_before(
    client: &Client,
    history: &str,
    end: u64,
    time: Time,
) -> Result<u64, Failure> {
    let (mut low, mut high) = (0, end);
    let mut probe = 0;
    while high.saturating_sub(low) > SEARCH_PRECISION {
        let reader =
            ChangeReader::new(client, probe, Some(history.to_owned()), ChangeFilter::default());
        let page = match reader.with_limit(1).next(Duration::ZERO).await {
            // The feed has a gap here.
            Err(Failure::Refused(_)) => break,
            page => page?,
        };

        let change = page.changes().next().map(|line| client.read_line(line));
        match change.transpose()? {
            Some(FeedLineJson { cursor, at, .. }) if at < time => low = cursor.0,
            _ => high = probe,
        }
        probe = low.midpoint(high);
    }
    Ok(low)
}
