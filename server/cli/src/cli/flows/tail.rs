//! `qiang flows tail`: prints committed flows, and with `--follow` new ones as they arrive.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use qiang_consumers::client::Client;
use qiang_consumers::client::flow_reader::{FlowFilter, FlowPage, HttpFlowReader};
use qiang_consumers::program::Failure;
use qiang_engine::routing::shard_of;

use super::{TailArgs, shards};
use crate::cli::Session;
use crate::cli::feed_rows;
use crate::cli::output::Output;

/// The long-poll timeout. A longer one saves requests and adds no latency, because the node
/// responds as soon as it has flows.
const FOLLOW_WAIT: Duration = Duration::from_secs(10);

pub(crate) async fn run(args: &TailArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let shard = args.promotion.as_ref().map(|promotion| shard_of(promotion).0).or(args.shard);
    if args.after.is_some() && shard.is_none() {
        return Err(Failure::Usage(
            "--after needs --shard or --promotion: a cursor belongs to its shard".to_owned(),
        ));
    }

    let filter = FlowFilter {
        promotion_id: args.promotion.as_ref().map(ToString::to_string),
        order_id: args.order.as_ref().map(ToString::to_string),
        history: None,
    };
    let reader = |shard| HttpFlowReader::new(client, shard, args.after).filtered(filter.clone());
    let mut readers: Vec<HttpFlowReader> = shards(shard).map(reader).collect();

    let mut printer = Printer { left: args.limit.unwrap_or(u64::MAX), client, out };
    if !printer.out.is_json() {
        printer.out.text(&feed_rows::head(true))?;
    }

    let ends = client.committed_indexes().await?;
    for reader in &mut readers {
        let end = ends.get(usize::from(reader.shard())).copied().unwrap_or(u64::MAX);
        loop {
            let page = reader.next(Duration::ZERO).await?;
            if printer.print(&page, reader.shard())? || page.covers(end) {
                break;
            }
        }
    }

    if args.follow { follow(readers, &mut printer).await } else { Ok(()) }
}

/// Long-polls all shards concurrently. Failed requests are retried from the same cursor.
async fn follow(readers: Vec<HttpFlowReader>, printer: &mut Printer<'_>) -> Result<(), Failure> {
    let mut waiting: FuturesUnordered<_> = readers.into_iter().map(next).collect();
    while printer.left > 0 {
        let Some((reader, page)) = waiting.next().await else {
            break;
        };
        printer.print(&page?, reader.shard())?;
        waiting.push(next(reader));
    }
    Ok(())
}

async fn next(mut reader: HttpFlowReader) -> (HttpFlowReader, Result<FlowPage, Failure>) {
    let page = reader.follow(FOLLOW_WAIT).await;
    (reader, page)
}

struct Printer<'a> {
    left: u64,
    client: &'a Client,
    out: &'a mut Output,
}

impl Printer<'_> {
    /// Prints a page, up to the limit. Returns whether the limit is reached.
    fn print(&mut self, page: &FlowPage, shard: u16) -> Result<bool, Failure> {
        for text in page.lines() {
            if self.left == 0 {
                break;
            }
            self.left -= 1;

            if self.out.is_json() {
                self.out.json_line(text)?;
                continue;
            }
            let flow = self.client.read_line(text)?;
            self.out.text(&feed_rows::row(&flow, Some(shard)))?;
        }
        Ok(self.left == 0)
    }
}
