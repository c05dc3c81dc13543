//! The commands of the benchmarks, and how they are decided.

use std::net::{IpAddr, Ipv4Addr};

use qiang_engine::codec::Since;
use qiang_engine::command::{CallerLimits, Grab};
use qiang_engine::order::Item;
use qiang_engine::promotion::{Channel, Limits, Terms};
use qiang_engine::shard::{Decision, DecisionContext, ShardSet};
use qiang_engine::{Command, FlowRecord, OrderId, Pin, PromotionId, Shard, ShardIndex, UnixMs};

use crate::{ORDERS, ROUND};

pub const NOW: UnixMs = UnixMs(1_750_000_000_000);

pub fn promotion_id(name: &str) -> PromotionId {
    PromotionId::new(name).expect("an id")
}

pub fn grab(number: usize, promotion: &PromotionId, orders_per_ip: usize) -> Grab {
    let ip = u32::try_from(number / orders_per_ip).expect("few ips");
    Grab {
        order_id: OrderId::new(&format!("o{number:015}")).expect("an id"),
        pin: Pin::new(&format!("p{number:09}")).expect("an id"),
        ip: IpAddr::V4(Ipv4Addr::from_bits(ip)),
        channel: Channel::App,
        items: [Item { promotion_id: promotion.clone(), quantity: 1 }].into_iter().collect(),
        caller_limits: CallerLimits::default(),
        options: Since::default(),
        flags: Since(None),
    }
}

pub fn grabs(from: usize, count: usize, promotion: &PromotionId) -> Vec<Command> {
    (from..from + count).map(|number| Command::Grab(grab(number, promotion, 8))).collect()
}

/// The indexes `0..ORDERS` in a cache-unfriendly order, using a stride that is coprime to `ORDERS`.
pub fn scattered() -> impl Iterator<Item = usize> {
    (0..ROUND).map(|number| number * 611_953 % ORDERS)
}

pub fn create(name: &str, quantity: u64, limits: Limits) -> Command {
    let terms = Terms { limits, ..Terms::default() };
    Command::CreatePromotion { promotion_id: promotion_id(name), quantity, terms: Box::new(terms) }
}

/// Limits that every grab is checked against. Only a pin's second grab exceeds them.
pub fn limits() -> Limits {
    Limits { per_order: Some(2), per_pin: Some(1), per_ip: Some(100), ..Limits::default() }
}

/// Decides a command as the actor does, without applying it.
pub fn decide(shard: &Shard, command: &Command, context: &DecisionContext) -> Result<Decision, ()> {
    let all = ShardSet::new(std::slice::from_ref(shard));
    let decided = all.decide(ShardIndex(0), command, context);
    if let Command::Grab(grab) = command {
        all.count_attempts(ShardIndex(0), grab, &decided, context);
    }
    decided.map_err(|_| ())
}

/// Decides and applies a command that is accepted.
pub fn accept(shard: &mut Shard, command: &Command, context: &DecisionContext) -> FlowRecord {
    match decide(shard, command, context) {
        Ok(Decision::Records(mut records)) => {
            let (_, record) = records.pop().expect("one shard");
            shard.apply(&record).expect("it was decided here");
            record
        }
        other => panic!("not accepted: {other:?}"),
    }
}
