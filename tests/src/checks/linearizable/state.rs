//! A search configuration: the applied calls, the resulting state, and the calls that may come
//! next.
//!
//! Invariant: `undo_to` is the exact inverse of `apply`. The cost of both is independent of the
//! history's length.

use std::collections::BTreeMap;

use super::model::{CallKind, Fit, Item, Model, Status};

/// Marks the end of the linked list.
const NONE: usize = usize::MAX;

/// The maximum number of lanes. A lane is a counter for interchangeable calls: those with an
/// unknown outcome, the same kind and the same quantity. If a history needs more lanes, the
/// remaining calls are tracked individually, which is slower but still correct.
pub const LANES: usize = 8;

/// An applied call.
pub struct AppliedCall {
    pub call: usize,
    /// Whether it changed the state.
    effect: bool,
    /// The lane (see [`LANES`]) that counts this call, if any.
    lane: Option<usize>,
}

/// How many calls with unknown outcomes have been applied, per lane (see [`LANES`]). A call is
/// counted only if no other call observes its order.
///
/// Using fewer of these calls is never worse. If two configurations are otherwise equal, and the
/// first has no higher count in any lane, then it can continue in every way that the second can.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Spent([u8; LANES]);

impl Spent {
    /// Whether every count is at most the corresponding count in `other`.
    pub fn no_more_than(self, other: Self) -> bool {
        self.0.iter().zip(&other.0).all(|(own, other)| own <= other)
    }
}

/// A call is an index into `model.items`. A linked list holds all invocations and completions in
/// time order. A call's invocation is at its index, and its completion at its index plus the number
/// of calls. Applied calls are unlinked (Knuth's dancing links).
pub struct State<'a> {
    pub model: &'a Model,
    next: Vec<usize>,
    previous: Vec<usize>,
    status: Vec<Status>,
    /// For each order, the number of unapplied calls that observe its status.
    pub observations_left: Vec<usize>,
    /// For each order, the number of unapplied calls that show that it had not been granted.
    pub fresh_left: Vec<usize>,
    /// For each order, the number of unapplied calls that show that it was held and unpaid.
    replays_left: Vec<usize>,
    pub remaining: u64,
    /// The number of unapplied calls with a known outcome.
    pub known_left: usize,
    /// The number of applied grabs and cancels with an unknown outcome.
    pub unknown_applied: usize,
    /// The lane for each class of calls with unknown outcomes. The key is whether the call is a
    /// cancel, and its quantity.
    lanes: BTreeMap<(bool, u64), usize>,
    pub spent: Spent,
    /// A hash of the set of applied calls, computed as the sum of their random keys. Calls that are
    /// counted in a lane are left out. The collision probability is below 2^-80.
    applied_hash: u128,
    /// The applied calls, in order.
    pub trail: Vec<AppliedCall>,
}

impl<'a> State<'a> {
    /// The initial configuration, with no call applied.
    pub fn new(model: &'a Model) -> Self {
        let count = model.items.len();
        let known = |item: &&Item| item.completed_ns.is_some();
        let of_orders =
            |number: fn(&super::model::Order) -> usize| model.orders.iter().map(number).collect();
        let mut state = Self {
            model,
            next: vec![NONE; 2 * count + 1],
            previous: vec![NONE; 2 * count + 1],
            status: vec![Status::Fresh; model.orders.len()],
            observations_left: of_orders(|order| order.observations),
            fresh_left: of_orders(|order| order.seen_fresh),
            replays_left: of_orders(|order| order.replays),
            remaining: model.quantity,
            known_left: model.items.iter().filter(known).count(),
            unknown_applied: 0,
            lanes: lanes(model),
            spent: Spent::default(),
            applied_hash: 0,
            trail: Vec::new(),
        };
        state.link_all();
        state
    }

    fn link_all(&mut self) {
        let count = self.model.items.len();
        // On equal timestamps, invocations sort first, so that the calls count as concurrent.
        let mut entries: Vec<(u64, bool, usize)> = Vec::with_capacity(2 * count);
        for (number, item) in self.model.items.iter().enumerate() {
            entries.push((item.invoked_ns, false, number));
            let completion = item.completed_ns.map(|at| (at, true, number + count));
            entries.extend(completion);
        }
        entries.sort_unstable();
        let mut last = 2 * count;
        for (_, _, entry) in entries {
            self.next[last] = entry;
            self.previous[entry] = last;
            last = entry;
        }
    }

    /// The call with this index.
    pub fn item(&self, call: usize) -> &'a Item {
        &self.model.items[call]
    }

    /// A hash of this configuration, excluding the lane counts.
    pub fn identity(&self) -> u128 {
        // The remaining stock also depends on the calls in lanes, which `applied_hash` omits.
        let remaining = u128::from(self.remaining).wrapping_mul(key(usize::MAX));
        self.applied_hash.wrapping_add(remaining)
    }

    /// The remaining list entries in time order: a call, and whether the entry is its completion.
    fn entries(&self) -> impl Iterator<Item = (usize, bool)> {
        let count = self.model.items.len();
        let mut entry = 2 * count;
        std::iter::from_fn(move || {
            entry = self.next[entry];
            (entry != NONE).then(|| (entry % count, entry >= count))
        })
    }

    /// The calls that may be applied next. These are the unapplied calls that started before any
    /// unapplied call completed.
    pub fn open(&self) -> impl Iterator<Item = usize> {
        let invoked = self.entries().take_while(|(_, completion)| !completion);
        invoked.map(|(call, _)| call)
    }

    /// What would happen if `call` were applied now.
    pub fn fit(&self, call: usize) -> Fit {
        let item = self.item(call);
        self.model.fit(item, self.status[item.order], self.remaining)
    }

    /// Applies every call whose result matches the state and that moves no stock. If some call can
    /// no longer match, returns that call as the error.
    ///
    /// This needs no backtracking, because applying such a call does not restrict which calls can
    /// follow. A payment rules out only the replays of its reserve, so it waits for those.
    pub fn apply_forced(&mut self) -> Result<(), usize> {
        loop {
            let is_forced = |(call, fit): &(usize, Fit)| {
                let item = self.item(*call);
                match fit {
                    Fit::NoEffect | Fit::Never => true,
                    Fit::Effect => item.kind.pays() && self.replays_left[item.order] == 0,
                    Fit::NotYet => false,
                }
            };
            let may_be_forced = |call: &usize| {
                let item = self.item(*call);
                item.completed_ns.is_some() || item.kind.pays()
            };

            let decided = self
                .open()
                .filter(may_be_forced)
                .map(|call| (call, self.fit(call)))
                .find(is_forced);
            match decided {
                Some((call, Fit::Never)) => return Err(call),
                Some((call, _)) => self.apply(call),
                None => return self.out_of_reach().map_or(Ok(()), Err),
            }
        }
    }

    /// Finds a call whose response shows a stock level that can no longer be reached. That is so if
    /// too few units can be reserved or released before the call completes. The scan ends when all
    /// calls that may be applied next have completed.
    fn out_of_reach(&self) -> Option<usize> {
        let mut open = 0_usize;
        let mut frontier = None;
        let (mut up, mut down) = (0, 0);

        for (call, completion) in self.entries() {
            let item = self.item(call);
            let quantity = self.model.orders[item.order].quantity;
            if !completion {
                let status = self.status[item.order];
                if item.kind.releases() && status != Status::Returned {
                    up += quantity;
                } else if item.kind.reserves() && status == Status::Fresh {
                    down += quantity;
                }
                open += usize::from(frontier.is_none() && item.completed_ns.is_some());
                continue;
            }

            if let Some(needed) = self.model.needed(item) {
                let own = if item.kind.reserves() { quantity } else { 0 };
                if needed > self.remaining + up || self.remaining + own > needed + down {
                    return Some(call);
                }
            }

            let frontier = *frontier.get_or_insert(item.completed_ns);
            if Some(item.invoked_ns) <= frontier {
                open -= 1;
                if open == 0 {
                    return None;
                }
            }
        }
        None
    }

    /// The lane (see [`LANES`]) that would count this call if it were applied now. A call has a
    /// lane only if its outcome is unknown and no later call observes its order.
    pub fn lane(&self, call: usize) -> Option<usize> {
        let item = self.item(call);
        let order = &self.model.orders[item.order];
        let unseen = match item.kind {
            CallKind::MaybeGranted => {
                !order.saw_held && !order.returns && self.fresh_left[item.order] == 0
            }
            CallKind::MaybeReturned => {
                let granted = order.granted || order.saw_held;
                granted && order.returned_by_ns.is_none() && self.observations_left[item.order] == 0
            }
            _ => return None,
        };
        let class = (item.kind.releases(), order.quantity);
        let lane = self.lanes.get(&class).copied();
        lane.filter(|lane| unseen && self.spent.0[*lane] < u8::MAX)
    }

    /// Applies a call that matches the current state.
    pub fn apply(&mut self, call: usize) {
        let effect = self.fit(call) == Fit::Effect;
        let lane = self.lane(call);
        match lane {
            Some(lane) => self.spent.0[lane] += 1,
            None => self.applied_hash = self.applied_hash.wrapping_add(key(call)),
        }

        let item = self.item(call);
        let quantity = self.model.orders[item.order].quantity;
        if effect && item.kind.reserves() {
            self.status[item.order] = Status::Held;
            self.remaining -= quantity;
        } else if effect && item.kind.pays() {
            self.status[item.order] = Status::Paid;
        } else if effect {
            self.status[item.order] = Status::Returned;
            self.remaining += quantity;
        }

        self.observations_left[item.order] -= usize::from(item.kind.is_observation());
        self.fresh_left[item.order] -= usize::from(item.kind.saw_fresh());
        self.replays_left[item.order] -= usize::from(item.kind == CallKind::Replayed);

        self.unlink(call);
        if item.completed_ns.is_some() {
            self.unlink(call + self.model.items.len());
            self.known_left -= 1;
        } else if !item.kind.pays() {
            self.unknown_applied += 1;
        }
        self.trail.push(AppliedCall { call, effect, lane });
    }

    /// Undoes the most recent calls until `length` remain.
    pub fn undo_to(&mut self, length: usize) {
        while self.trail.len() > length {
            let AppliedCall { call, effect, lane } =
                self.trail.pop().expect("the trail is longer than that");
            match lane {
                Some(lane) => self.spent.0[lane] -= 1,
                None => self.applied_hash = self.applied_hash.wrapping_sub(key(call)),
            }

            let item = self.item(call);
            let quantity = self.model.orders[item.order].quantity;
            if effect && item.kind.reserves() {
                self.status[item.order] = Status::Fresh;
                self.remaining += quantity;
            } else if effect && item.kind.pays() {
                self.status[item.order] = Status::Held;
            } else if effect {
                self.status[item.order] = Status::Held;
                self.remaining -= quantity;
            }

            self.observations_left[item.order] += usize::from(item.kind.is_observation());
            self.fresh_left[item.order] += usize::from(item.kind.saw_fresh());
            self.replays_left[item.order] += usize::from(item.kind == CallKind::Replayed);

            // Dancing links must be relinked in the reverse order of unlinking.
            if item.completed_ns.is_some() {
                self.relink(call + self.model.items.len());
                self.known_left += 1;
            } else if !item.kind.pays() {
                self.unknown_applied -= 1;
            }
            self.relink(call);
        }
    }

    fn unlink(&mut self, entry: usize) {
        let (before, after) = (self.previous[entry], self.next[entry]);
        self.next[before] = after;
        if after != NONE {
            self.previous[after] = before;
        }
    }

    fn relink(&mut self, entry: usize) {
        let (before, after) = (self.previous[entry], self.next[entry]);
        self.next[before] = entry;
        if after != NONE {
            self.previous[after] = entry;
        }
    }
}

fn lanes(model: &Model) -> BTreeMap<(bool, u64), usize> {
    let mut lanes = BTreeMap::new();
    for item in model.items.iter().filter(|item| item.completed_ns.is_none() && !item.kind.pays()) {
        let next = lanes.len();
        if next < LANES {
            let class = (item.kind.releases(), model.orders[item.order].quantity);
            lanes.entry(class).or_insert(next);
        }
    }
    lanes
}

/// A deterministic, pseudo-random odd key for a number: two outputs of SplitMix64 (Steele, Lea,
/// Flood 2014).
fn key(number: usize) -> u128 {
    let mix = |number: u64| {
        let mut z = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        u128::from(z ^ (z >> 31))
    };
    let number = (number as u64).wrapping_mul(2);
    mix(number.wrapping_add(1)) << 64 | mix(number.wrapping_add(2)) | 1
}
