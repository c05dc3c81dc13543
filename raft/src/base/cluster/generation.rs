//! The meta group's record of this cluster's generation, and of the verdicts between it and other
//! generations of its lineage. [`crate::operation::lineage`] explains the rule that uses them.
//!
//! Invariant: the record only grows. A generation is created once and begins once, and a verdict is
//! replaced only by one of a later round. So a change may be proposed twice.

use std::fmt;

use qiang_engine::UnixMs;
use qiang_engine::codec::Since;
use qiang_engine::protocol;
use qiang_storage::{FIRST_INCARNATION, Identity};
use serde::{Deserialize, Serialize};

/// A cluster id or a history id starts with this many characters that name its lineage. So every
/// copy of the data names its lineage, even SQL tables, which record only the history id.
const LINEAGE_CHARS: usize = 8;

/// How many verdicts a generation keeps. If it forgets one that it has won, the loser still has it.
const VERDICTS_MAX: usize = 16;

/// How many ancestors a replacement names. The oldest is forgotten first.
const REPLACED_MAX: usize = 32;

/// Release 0.9.0 stored the wait of a restore as this last element of [`Replaced::nonces`]. It
/// names no generation, because a nonce has 32 bits.
const RESTORE_MARK: u64 = u64::MAX;

/// The lineage that a cluster id or a history id names.
pub fn lineage_of(id: &str) -> &str {
    id.get(..LINEAGE_CHARS).unwrap_or(id)
}

/// A new cluster id or history id, in the lineage of the id `relative`.
pub fn id_in_lineage(relative: &str, random: u64) -> String {
    format!("{}{:08x}", lineage_of(relative), random >> 32)
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GenerationId {
    pub cluster_id: String,
    pub incarnation: u64,
    /// Tells two recoveries of one cluster apart. 0 for an [implicit](Generation::implicit) one.
    pub nonce: u64,
}

impl fmt::Display for GenerationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.cluster_id, self.incarnation)?;
        match self.nonce {
            0 => Ok(()),
            nonce => write!(f, "-{nonce:08x}"),
        }
    }
}

/// A cluster from its founding, restore, rebuild or recovery until the next of those.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    pub id: GenerationId,
    /// When it first had a leader. It is later than its parent's time, whatever the clocks show.
    pub created_at: UnixMs,
    /// When it accepted its first change from a client, or when its wait for a take-over ended.
    /// Until then it has sold nothing of its own, and so has its parent's time.
    pub began_at: UnixMs,
    pub has_begun: bool,
    /// The `began_at` that it has inherited.
    pub parent_began_at: UnixMs,
}

impl Generation {
    /// The generation of a cluster that has recorded none: a lineage's first, or that of a cluster
    /// whose protocol has no such record.
    pub fn implicit(cluster_id: &str, incarnation: u64) -> Self {
        Generation {
            id: GenerationId { cluster_id: cluster_id.to_owned(), incarnation, nonce: 0 },
            created_at: UnixMs(0),
            began_at: UnixMs(0),
            has_begun: true,
            parent_began_at: UnixMs(0),
        }
    }

    pub fn is_implicit(&self) -> bool {
        self.created_at == UnixMs(0)
    }

    /// The generation that a restore or a recovery makes of this one.
    #[must_use]
    pub fn child(&self, id: GenerationId, now: UnixMs) -> Self {
        Generation {
            id,
            created_at: now.max(self.created_at.plus_ms(1)),
            began_at: self.began_at,
            has_begun: false,
            parent_began_at: self.began_at,
        }
    }

    /// This generation once it has begun at `now`.
    #[must_use]
    pub fn begun(&self, now: UnixMs) -> Self {
        if self.has_begun {
            return self.clone();
        }
        Generation { began_at: now.max(self.began_at.plus_ms(1)), has_begun: true, ..self.clone() }
    }

    /// Both sides agree on this order. Ids break ties.
    pub fn is_newer_than(&self, other: &Generation) -> bool {
        (self.created_at, &self.id) > (other.created_at, &other.id)
    }

    /// Whether one of the two is implicit, and the other may be its record.
    pub fn may_be(&self, other: &Generation) -> bool {
        (self.is_implicit() || other.is_implicit())
            && self.id.cluster_id == other.id.cluster_id
            && self.id.incarnation == other.id.incarnation
    }

    /// Whether this is a later state of the same generation than `other`.
    pub fn updates(&self, other: &Generation) -> bool {
        self.id == other.id && self.has_begun && !other.has_begun
    }
}

/// The generations that a *replacement* replaces: its parent, and those that the parent replaces.
/// A recovery is a replacement, and so is a restore or a rebuild with `--replace`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replaced {
    /// The nonces of their ids, oldest first. It may also have [`RESTORE_MARK`]s.
    pub nonces: Vec<u64>,
    /// Where the SQL tables ended, if the oldest was replaced by a rebuild. Tables name no
    /// generation.
    pub rebuilt_from: Option<TablesEnd>,
}

impl Replaced {
    /// Whether `other` is one of these generations, if it is older than the replacement.
    pub fn includes(&self, other: &Side) -> bool {
        let is_source = |end: &TablesEnd| end.history == other.history;
        self.nonces.contains(&other.id().nonce) || self.rebuilt_from.as_ref().is_some_and(is_source)
    }

    /// Whether `sides` has every one of these generations.
    pub fn are_all_among(&self, sides: &[&Side]) -> bool {
        let has_nonce = |nonce: &u64| {
            *nonce == RESTORE_MARK || sides.iter().any(|side| side.id().nonce == *nonce)
        };
        let has_source = |end: &TablesEnd| sides.iter().any(|side| side.history == end.history);
        self.nonces.iter().all(has_nonce) && self.rebuilt_from.as_ref().is_none_or(has_source)
    }
}

/// The last log entry that SQL tables include.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablesEnd {
    pub history: String,
    pub index: u64,
}

/// A generation, as one of its nodes described it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Side {
    pub generation: Generation,
    /// The id of its change feed.
    pub history: String,
    /// The orders that it stored.
    pub orders: u64,
    pub node_id: u64,
    pub peer_address: String,
    pub http_address: String,
}

impl Side {
    pub fn id(&self) -> &GenerationId {
        &self.generation.id
    }
}

/// Which of two generations may sell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// 0 if the rule has decided. Each take-over by an operator starts the next round.
    pub round: u32,
    pub winner: Side,
    pub loser: Side,
}

impl Verdict {
    /// The side that `local_id` is not. `None` if the verdict is between two other generations.
    pub fn opponent_of(&self, local_id: &GenerationId) -> Option<&Side> {
        if self.winner.id() == local_id {
            return Some(&self.loser);
        }
        (self.loser.id() == local_id).then_some(&self.winner)
    }

    fn has_same_sides(&self, other: &Verdict) -> bool {
        self.opponent_of(other.winner.id()).map(Side::id) == Some(other.loser.id())
    }
}

/// A generation and its verdicts, or a change that is merged into them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineageRecord {
    /// `None` for an implicit generation. After a restore or a recovery it is the parent, until the
    /// meta leader has created the child.
    pub generation: Option<Generation>,
    /// At most one for each other generation, oldest first.
    pub verdicts: Vec<Verdict>,
    /// Set if the generation is a replacement. After a restore, it already describes the child.
    pub replaced: Since<{ protocol::REPLACEMENTS }, Replaced>,
    /// The generation's own id, once an operator has decided that it beats those that it replaces.
    /// A successor does not inherit this: the decision may have been reversed since its backup.
    pub taken_over: Since<{ protocol::EARLY_TAKE_OVER }, GenerationId>,
    /// Set if the replacement may lack orders, and so sells nothing until its take-over.
    pub needs_take_over: Since<{ protocol::RECOVERY_WAITS }, ()>,
}

impl LineageRecord {
    /// The record that a restore of this one starts with. Its generation has no id, so no cluster
    /// takes it for its own.
    #[must_use]
    pub fn restored(&self, replaced: Replaced) -> Self {
        let parent = self.generation.clone().unwrap_or_else(|| Generation::implicit("", 0));
        let id = GenerationId::default();
        LineageRecord {
            replaced: Since(Some(replaced)),
            needs_take_over: Since(Some(())),
            ..Generation { id, ..parent }.into()
        }
    }

    /// The record of `child`, which follows this generation on the node `identity`.
    ///
    /// The child waits if its recovery may have lost orders, or if this generation waits. An older
    /// `protocol` cannot store that, so there a recovery ends the wait.
    #[must_use]
    pub fn of_child(&self, child: Generation, identity: &Identity, protocol: u16) -> Self {
        let can_store = protocol >= protocol::RECOVERY_WAITS || self.needs_take_over.0.is_some();
        let waits = self.predates_lost_orders(identity) || self.awaits_take_over() && can_store;
        LineageRecord {
            replaced: Since(self.replaced_by_child()),
            needs_take_over: Since(waits.then_some(())),
            ..child.into()
        }
    }

    /// Whether the generation sells nothing, because it has yet to take over.
    pub fn awaits_take_over(&self) -> bool {
        let last_nonce = self.replaced.0.as_ref().and_then(|replaced| replaced.nonces.last());
        let is_marked =
            last_nonce == Some(&RESTORE_MARK) && self.incarnation() <= FIRST_INCARNATION;
        (self.needs_take_over.0.is_some() || is_marked) && self.taken_over.0.is_none()
    }

    /// Whether the node `identity` has been fenced by a recovery that may lose orders, and whose
    /// generation is not recorded yet.
    pub fn predates_lost_orders(&self, identity: &Identity) -> bool {
        identity.lost_orders_in > Some(self.incarnation())
    }

    fn incarnation(&self) -> u64 {
        self.generation.as_ref().map_or(FIRST_INCARNATION, |generation| generation.id.incarnation)
    }

    /// What the next generation replaces. A restore has already decided that, and any other
    /// successor replaces this generation.
    pub fn replaced_by_child(&self) -> Option<Replaced> {
        let id = self.generation.as_ref().map(|generation| &generation.id);
        if id == Some(&GenerationId::default()) {
            return self.replaced.0.clone();
        }

        let mut replaced = self.replaced.0.clone().unwrap_or_default();
        replaced.nonces.retain(|nonce| *nonce != RESTORE_MARK);
        replaced.nonces.push(id.map_or(0, |id| id.nonce));
        if replaced.nonces.len() > REPLACED_MAX {
            replaced.nonces.remove(0);
        }
        Some(replaced)
    }

    /// Applies a committed change. Of two proposals for the same step, the first one counts.
    pub fn apply(&mut self, change: LineageRecord) {
        if let Some(next) = change.generation {
            match &self.generation {
                Some(current) if next.updates(current) => self.generation = Some(next),
                Some(current) if current.id.incarnation >= next.id.incarnation => {}
                _ => {
                    self.generation = Some(next);
                    self.replaced = change.replaced;
                    self.taken_over = Since(None);
                    self.needs_take_over = change.needs_take_over;
                }
            }
        }

        let local_id = self.generation.as_ref().map(|generation| &generation.id);
        if self.replaced.0.is_some()
            && local_id.is_some()
            && change.taken_over.0.as_ref() == local_id
        {
            self.taken_over = change.taken_over;
        }

        for verdict in change.verdicts {
            self.put(verdict, |next, current| next.round > current.round);
        }
    }

    /// Stores `verdict`, unless its two sides have a verdict that it does not replace. Returns
    /// whether it was stored.
    pub fn put(&mut self, verdict: Verdict, replaces: fn(&Verdict, &Verdict) -> bool) -> bool {
        let is_settled = self
            .verdicts
            .iter()
            .any(|stored| stored.has_same_sides(&verdict) && !replaces(&verdict, stored));
        if is_settled {
            return false;
        }

        self.verdicts.retain(|stored| !stored.has_same_sides(&verdict));
        self.verdicts.push(verdict);
        if self.verdicts.len() <= VERDICTS_MAX {
            return true;
        }

        // Every node drops the same one. Otherwise they would keep passing verdicts to each other.
        let local_id = self.generation.as_ref().map(|generation| &generation.id);
        let worth = |position: &usize| {
            let loser = &self.verdicts[*position].loser.generation;
            (Some(&loser.id) == local_id, loser.created_at, &loser.id)
        };
        let dropped_position = (0..=VERDICTS_MAX).min_by_key(worth).unwrap_or_default();
        self.verdicts.remove(dropped_position);
        dropped_position != VERDICTS_MAX
    }
}

impl From<Generation> for LineageRecord {
    fn from(generation: Generation) -> Self {
        LineageRecord { generation: Some(generation), ..Self::default() }
    }
}

impl From<Vec<Verdict>> for LineageRecord {
    fn from(verdicts: Vec<Verdict>) -> Self {
        LineageRecord { verdicts, ..Self::default() }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A child of the first generation, created at this time.
    pub fn child(name: &str, created_ms: u64) -> Generation {
        let id = Generation::implicit(name, 1).id;
        Generation::implicit("first", 1).child(id, UnixMs(created_ms))
    }

    pub fn side(generation: &Generation) -> Side {
        let name = &generation.id.cluster_id;
        Side {
            generation: generation.clone(),
            history: name.clone(),
            orders: 3,
            node_id: 1,
            peer_address: format!("{name}:7500"),
            http_address: format!("{name}:7400"),
        }
    }

    pub fn verdict(round: u32, winner: &Generation, loser: &Generation) -> Verdict {
        Verdict { round, winner: side(winner), loser: side(loser) }
    }

    #[test]
    fn a_new_id_keeps_the_lineage_and_the_length() {
        let id = id_in_lineage("0123456789abcdef", 0xfedc_ba98_7654_3210);
        assert_eq!(id, "01234567fedcba98");
    }

    #[test]
    fn a_generation_is_created_once_and_begins_once() {
        let created = child("a", 100);
        let mut record = LineageRecord::default().restored(Replaced::default());
        record.apply(created.clone().into());
        record.apply(child("b", 101).into());
        assert_eq!(record.generation.as_ref(), Some(&created));
        record.apply(created.begun(UnixMs(200)).into());
        record.apply(created.begun(UnixMs(300)).into());
        record.apply(created.clone().into());
        assert_eq!(record.generation, Some(created.begun(UnixMs(200))));
    }

    #[test]
    fn a_child_is_newer_than_its_parent_although_its_clock_is_behind() {
        let parent = child("b", 500).begun(UnixMs(600));
        let next = parent.child(child("a", 0).id, UnixMs(7)).begun(UnixMs(8));
        assert!(next.is_newer_than(&parent) && next.began_at > parent.began_at);
    }

    #[test]
    fn only_a_later_round_replaces_a_verdict() {
        let [a, b] = [child("a", 1), child("b", 2)];
        let mut record = LineageRecord::default();
        record.apply(vec![verdict(0, &a, &b), verdict(0, &b, &a)].into());
        assert_eq!(record.verdicts, [verdict(0, &a, &b)]);
        record.apply(vec![verdict(1, &b, &a), verdict(0, &a, &b)].into());
        assert_eq!(record.verdicts, [verdict(1, &b, &a)]);
    }

    #[test]
    fn a_defeat_is_kept_however_many_verdicts_follow() {
        let local_id = child("own", 1);
        let defeat = verdict(0, &child("winner", 2), &local_id);
        let mut record = LineageRecord::from(local_id.clone());
        record.apply(vec![defeat.clone()].into());
        for number in 0..2 * VERDICTS_MAX {
            record.apply(vec![verdict(0, &local_id, &child(&number.to_string(), 3))].into());
        }
        assert_eq!(record.verdicts.len(), VERDICTS_MAX);
        assert!(record.verdicts.contains(&defeat));
    }

    #[test]
    fn a_take_over_holds_only_for_the_generation_that_it_names() {
        let first = child("a", 100);
        let mut recovered = child("a", 200);
        recovered.id.incarnation = 2;
        let create = |generation: &Generation| LineageRecord {
            replaced: Since(Some(Replaced::default())),
            ..generation.clone().into()
        };
        let take_over =
            LineageRecord { taken_over: Since(Some(first.id.clone())), ..LineageRecord::default() };
        let mut record = LineageRecord::default();
        record.apply(create(&first));
        record.apply(take_over.clone());
        record.apply(first.begun(UnixMs(150)).into());
        assert_eq!(record.taken_over.0, Some(first.id.clone()));
        assert_eq!(record.restored(Replaced::default()).taken_over.0, None);
        record.apply(create(&recovered));
        record.apply(take_over);
        assert_eq!(record.taken_over.0, None);
    }

    /// Applies the record of the next generation, which is in this incarnation.
    fn advance(record: &mut LineageRecord, incarnation: u64, lost_in: Option<u64>, protocol: u16) {
        let identity = Identity { lost_orders_in: lost_in, ..Identity::new("a", 1, 1) };
        let mut next = child("a", 100);
        next.id.incarnation = incarnation;
        next.id.nonce = incarnation;
        record.apply(record.of_child(next, &identity, protocol));
    }

    fn take_over(record: &mut LineageRecord) {
        let id = record.generation.as_ref().map(|generation| generation.id.clone());
        record.apply(LineageRecord { taken_over: Since(id), ..LineageRecord::default() });
    }

    /// The record that a restore by release 0.9.0 starts with.
    fn marked() -> LineageRecord {
        let replaced = Replaced { nonces: vec![0, RESTORE_MARK], rebuilt_from: None };
        LineageRecord {
            needs_take_over: Since(None),
            ..LineageRecord::default().restored(replaced)
        }
    }

    #[test]
    fn the_wait_of_a_restore_passes_through_recoveries_until_the_take_over() {
        for mut record in [LineageRecord::default().restored(Replaced::default()), marked()] {
            for incarnation in 1..=3 {
                advance(&mut record, incarnation, None, protocol::RECOVERY_WAITS);
                assert!(record.awaits_take_over(), "{record:?}");
            }

            take_over(&mut record);
            assert!(!record.awaits_take_over());
            advance(&mut record, 4, None, protocol::RECOVERY_WAITS);
            assert!(!record.awaits_take_over());
        }
    }

    #[test]
    fn a_loss_of_orders_starts_one_wait_even_if_its_own_recovery_was_interrupted() {
        let mut record = LineageRecord::default();
        advance(&mut record, 3, Some(2), protocol::RECOVERY_WAITS);
        assert!(record.awaits_take_over());

        take_over(&mut record);
        advance(&mut record, 4, Some(2), protocol::RECOVERY_WAITS);
        assert!(!record.awaits_take_over());
    }

    #[test]
    fn a_recovery_in_the_older_protocol_ends_a_wait_for_good() {
        let older = protocol::RECOVERY_WAITS - 1;
        let mut with_generation = marked();
        advance(&mut with_generation, 1, None, older);
        assert!(with_generation.awaits_take_over());
        assert_eq!(with_generation.needs_take_over.0, None, "older nodes cannot read it");

        for mut record in [with_generation, marked()] {
            advance(&mut record, 2, None, older);
            assert!(!record.awaits_take_over());
            advance(&mut record, 3, None, protocol::RECOVERY_WAITS);
            assert!(!record.awaits_take_over());
        }
    }

    #[test]
    fn a_recovery_replaces_its_ancestors() {
        let mut record = marked();
        advance(&mut record, 1, None, protocol::NEWEST);
        let replaced = record.replaced.0.clone().unwrap();
        assert!(replaced.are_all_among(&[&side(&Generation::implicit("first", 1))]));

        assert_eq!(record.replaced_by_child().unwrap().nonces, [0, 1]);
    }
}
