//! Checks a draw against the changes of its promotion.
//!
//! Invariant: this shares no code with the engine's draw, so a bug in one cannot hide in the other.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use qiang_api::reply::change_json::FeedLineJson;
use ring::digest::{Context, SHA256};

/// An entry's place in the waiting list. The lowest is served first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// An order that was moved to the front. The most recently moved order ranks first.
    Moved(Reverse<usize>),
    /// An entry of the draw: the SHA-256 of the seed and its order id.
    Drawn([u8; 32]),
    /// An order that joined the list after the draw's time, numbered by arrival.
    Late(u64),
}

/// Replays the changes of one promotion, from its creation on.
#[derive(Debug)]
pub(super) struct DrawCheck {
    promotion_id: String,
    seed: Vec<u8>,
    /// Whether the change that revealed the seed was read.
    pub(super) is_drawn: bool,
    /// The rank and the quantity of each waiting order.
    waiting: HashMap<String, (Rank, u64)>,
    /// The waiting orders, grouped by quantity and sorted by rank.
    by_quantity: BTreeMap<u64, BTreeSet<(Rank, String)>>,
    late_entries: u64,
    /// The ranks of all entries of the draw.
    entries: Vec<Rank>,
    /// The draw entries served so far, in the sequence of their grants.
    served: Vec<(Rank, String)>,
    /// The ids of the orders that were moved to the front, once for each move.
    pub(super) moved: Vec<String>,
    /// The first violation of the rules.
    pub(super) fault: Option<String>,
}

impl DrawCheck {
    /// Starts a check. Fails unless `commitment` is the SHA-256 of `seed`. Both are hexadecimal.
    pub(super) fn new(promotion_id: &str, seed: &str, commitment: &str) -> Result<Self, String> {
        let bytes =
            hex::decode(seed).map_err(|_| format!("the seed {seed:?} is not hexadecimal"))?;
        let hash = hex::encode(sha256(&bytes, b""));
        if !hash.eq_ignore_ascii_case(commitment) {
            return Err(format!(
                "the SHA-256 of the seed is {hash}, but the commitment is {commitment}"
            ));
        }

        Ok(DrawCheck {
            promotion_id: promotion_id.to_owned(),
            seed: bytes,
            is_drawn: false,
            waiting: HashMap::new(),
            by_quantity: BTreeMap::new(),
            late_entries: 0,
            entries: Vec::new(),
            served: Vec::new(),
            moved: Vec::new(),
            fault: None,
        })
    }

    pub(super) fn apply(&mut self, change: &FeedLineJson) {
        let order_id = change.order_id.as_deref().unwrap_or_default();
        let item = change.items.iter().find(|item| item.promotion_id == self.promotion_id);
        let seed = change.draw.as_ref().and_then(|draw| draw.seed);

        match (change.kind.as_str(), item.and_then(|item| item.quantity)) {
            ("promotion.changed", _) => self.is_drawn |= seed.is_some(),
            ("order.waiting", Some(quantity)) => {
                self.join(order_id, quantity.into(), change.draw_entry == Some(true));
            }
            ("order.changed", Some(quantity)) => {
                self.change(order_id, quantity.into(), change.position.is_some());
            }
            ("order.granted", Some(_)) => self.grant(order_id),
            ("order.returned", Some(_)) => drop(self.leave(order_id)),
            _ => {}
        }
    }

    pub(super) fn entries(&self) -> usize {
        self.entries.len()
    }

    /// The winners, sorted by rank: each served entry's rank (from 1) and order id. Entries that
    /// were moved to the front are not included.
    pub(super) fn into_winners(mut self) -> Vec<(usize, String)> {
        self.entries.sort_unstable();
        self.served.sort_unstable();
        let number = |rank| self.entries.partition_point(|other| *other < rank) + 1;
        self.served.into_iter().map(|(rank, id)| (number(rank), id)).collect()
    }

    fn join(&mut self, order_id: &str, quantity: u64, is_draw_entry: bool) {
        let rank = if is_draw_entry {
            if self.is_drawn {
                self.fail(format!("order {order_id} entered the draw after it took place"));
            }
            let rank = Rank::Drawn(sha256(&self.seed, order_id.as_bytes()));
            self.entries.push(rank);
            rank
        } else {
            self.late_entries += 1;
            Rank::Late(self.late_entries)
        };
        self.enter(order_id, rank, quantity);
    }

    /// Applies a change of an order, if the order is waiting.
    fn change(&mut self, order_id: &str, quantity: u64, is_moved: bool) {
        let Some((mut rank, _)) = self.leave(order_id) else {
            return;
        };
        if is_moved {
            self.moved.push(order_id.to_owned());
            rank = Rank::Moved(Reverse(self.moved.len()));
        }
        self.enter(order_id, rank, quantity);
    }

    fn enter(&mut self, order_id: &str, rank: Rank, quantity: u64) {
        self.waiting.insert(order_id.to_owned(), (rank, quantity));
        self.by_quantity.entry(quantity).or_default().insert((rank, order_id.to_owned()));
    }

    fn leave(&mut self, order_id: &str) -> Option<(Rank, u64)> {
        let (order_id, (rank, quantity)) = self.waiting.remove_entry(order_id)?;
        let same_size = self.by_quantity.get_mut(&quantity)?;
        same_size.remove(&(rank, order_id));
        Some((rank, quantity))
    }

    fn grant(&mut self, order_id: &str) {
        if !self.is_drawn {
            self.fail(format!("order {order_id} was granted before the draw"));
        }
        let Some((rank, quantity)) = self.leave(order_id) else {
            return;
        };

        // Check only against entries that want at most as many units. A larger entry may rank
        // higher and still be skipped, because too few units were free.
        let first =
            self.by_quantity.range(..=quantity).filter_map(|(_, orders)| orders.first()).min();
        if let Some((_, skipped)) = first.filter(|(other, _)| *other < rank) {
            self.fail(format!(
                "order {order_id} was served before order {skipped}, which ranks ahead of it and is not larger"
            ));
        }

        if matches!(rank, Rank::Drawn(_)) {
            self.served.push((rank, order_id.to_owned()));
        }
    }

    fn fail(&mut self, fault: String) {
        self.fault.get_or_insert(fault);
    }
}

fn sha256(first: &[u8], second: &[u8]) -> [u8; 32] {
    let mut hash = Context::new(&SHA256);
    hash.update(first);
    hash.update(second);
    hash.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The seed is the string `abc`. `sha256sum` ranks the orders as b, a, c.
    const SEED: &str = "616263";
    const COMMITMENT: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    const AT: &str = "2026-06-18T00:00:00.000Z";

    fn change(mut fields: serde_json::Value) -> FeedLineJson {
        (fields["cursor"], fields["at"]) = (json!("1"), json!(AT));
        serde_json::from_value(fields).unwrap()
    }

    /// Replays steps such as `enter:a:1 draw grant:a:1`.
    fn replay(steps: &str) -> DrawCheck {
        let mut check = DrawCheck::new("A", SEED, COMMITMENT).unwrap();
        for step in steps.split(' ') {
            let [verb, order_id, quantity] = step.split(':').collect::<Vec<_>>()[..] else {
                let draw = json!({"at": AT, "commitment": COMMITMENT, "seed": COMMITMENT});
                check.apply(&change(json!({"type": "promotion.changed", "draw": draw})));
                continue;
            };
            let kind = match verb {
                "enter" | "join" => "order.waiting",
                "grant" => "order.granted",
                "shrink" | "move" => "order.changed",
                _ => "order.returned",
            };
            check.apply(&change(json!({
                "type": kind, "order_id": order_id, "draw_entry": verb == "enter",
                "position": (verb == "move").then_some(1),
                "items": [{"promotion_id": "A", "quantity": quantity.parse::<u64>().unwrap()}],
            })));
        }
        check
    }

    #[test]
    fn a_seed_must_match_its_commitment() {
        let fault = |seed| DrawCheck::new("A", seed, COMMITMENT).unwrap_err();
        assert!(fault("616264").contains("the commitment is ba78"));
        assert!(fault("61626").contains("not hexadecimal"));
    }

    #[test]
    fn cancelled_and_larger_entries_may_be_skipped() {
        let check = replay("enter:c:1 enter:a:2 enter:b:1 cancel:b:1 draw grant:c:1");
        assert_eq!((&check.fault, check.entries()), (&None, 3));
        assert_eq!(check.into_winners(), [(3, "c".to_owned())]);
    }

    #[test]
    fn a_moved_entry_is_named_and_is_no_winner() {
        let check = replay("enter:a:1 enter:b:1 enter:c:1 draw move:c:1 grant:c:1 grant:b:1");
        assert_eq!((&check.fault, &check.moved[..]), (&None, &["c".to_owned()][..]));
        assert_eq!(check.into_winners(), [(1, "b".to_owned())]);
    }

    #[test]
    fn each_kind_of_unfair_grant_is_named() {
        for (steps, fault) in [
            ("enter:b:1 enter:a:1 draw grant:a:1", "order a was served before order b"),
            ("enter:b:1 enter:a:2 draw grant:a:2", "order a was served before order b"),
            ("enter:c:1 draw join:b:1 grant:b:1", "order b was served before order c"),
            ("enter:b:1 grant:b:1 draw", "order b was granted before the draw"),
            ("enter:b:2 enter:a:1 draw shrink:b:1 grant:a:1", "order a was served before order b"),
            ("draw enter:b:1", "order b entered the draw after"),
        ] {
            let found = replay(steps).fault.unwrap_or_default();
            assert!(found.starts_with(fault), "{steps}: {found}");
        }
    }
}
