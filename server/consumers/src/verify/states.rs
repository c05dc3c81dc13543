//! Writes the rebuilt promotions and orders to a file, in the API's JSON format.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::time::{SystemTime, UNIX_EPOCH};

use qiang_api::reply::order_view::OrderJson;
use qiang_api::reply::promotion_view::PromotionJson;
use qiang_api::reply::snapshot_lines::promotion_views;
use qiang_engine::shard::ShardSet;
use qiang_engine::{Shard, UnixMs};
use serde::Serialize;

use crate::program::Failure;

/// Writes one JSON line per promotion, then one per order. `shards` must be all shards, in order.
/// Returns the number of lines.
pub fn write<'a>(file: &File, shards: impl Iterator<Item = &'a Shard>) -> Result<u64, Failure> {
    let mut lines = LineWriter { out: BufWriter::new(file), count: 0 };
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |now| u64::try_from(now.as_millis()).unwrap_or(u64::MAX));

    let shards: Vec<&Shard> = shards.collect();
    for view in promotion_views(&shards) {
        lines.write(&PromotionJson::new(&view, UnixMs(now)))?;
    }
    for order in ShardSet::new(shards).all_orders() {
        lines.write(&OrderJson::from(&order))?;
    }

    lines.out.flush()?;
    Ok(lines.count)
}

struct LineWriter<'a> {
    out: BufWriter<&'a File>,
    count: u64,
}

impl LineWriter<'_> {
    fn write(&mut self, line: &impl Serialize) -> io::Result<()> {
        serde_json::to_writer(&mut self.out, line)?;
        self.count += 1;
        self.out.write_all(b"\n")
    }
}
