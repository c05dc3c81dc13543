//! The promotions and orders that a rebuild leads to, as a file: what a node would show of them.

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

/// Writes a line of JSON for every promotion, then one for every order; how many.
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
    for order in shards.flat_map(Shard::orders).filter(is_primary) {
        lines.write(&OrderJson::from(&order))?;
    }
    lines.out.flush()?;
    Ok(lines.count)
}

/// Of an order over several shards one has all items.
fn is_primary(order: &Order) -> bool {
    let role = order.cart.as_deref().map(|cart| &cart.role);
    !matches!(role, Some(CartRole::Guest { .. }))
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
