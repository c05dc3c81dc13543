//! Writes the rebuilt promotions and orders to a file, in the API's JSON format.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::time::{SystemTime, UNIX_EPOCH};

use qiang_engine::order::{CartRole, Order};
use qiang_engine::promotion::PromotionView;
use qiang_engine::{Shard, UnixMs};
use serde::Serialize;

use crate::api::reply::order_view::OrderJson;
use crate::api::reply::promotion_view::PromotionJson;
use crate::program::Failure;

/// Writes one JSON line per promotion, then one per order. Returns the number of lines.
pub(crate) fn write<'a>(
    file: &File,
    shards: impl Iterator<Item = &'a Shard> + Clone,
) -> Result<u64, Failure> {
    let mut lines = LineWriter {
        out: BufWriter::new(file),
        count: 0,
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_or(0, |now| u64::try_from(now.as_millis()).unwrap_or(u64::MAX));
    for promotion in shards.clone().flat_map(Shard::promotions) {
        let view = PromotionView {
            promotion: promotion.clone(),
            attempts: 0,
        };
        lines.write(&PromotionJson::new(&view, UnixMs(now)))?;
    }
    for order in shards.flat_map(Shard::orders).filter(is_first_shard) {
        lines.write(&OrderJson::from(&order))?;
    }
    lines.out.flush()?;
    Ok(lines.count)
}

/// Whether this is the first copy of an order. Of a multi-shard order, only that copy has all
/// items.
fn is_first_shard(order: &Order) -> bool {
    let role = order.cart.as_deref().map(|cart| &cart.role);
    !matches!(role, Some(CartRole::Other { .. }))
}

struct LineWriter<'a> {
    out: BufWriter<&'a File>,
    count: u64,
}

impl LineWriter<'_> {
    fn write(&mut self, shape: &impl Serialize) -> io::Result<()> {
        serde_json::to_writer(&mut self.out, shape)?;
        self.count += 1;
        self.out.write_all(b"\n")
    }
}
