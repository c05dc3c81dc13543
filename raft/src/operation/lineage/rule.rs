//! The rule that says which of two generations may sell.
//!
//! Invariant: for the same facts, both sides name the same winner. Wrong clocks can change which
//! one it is, but there always is one.

// Rejected alternatives:
// - The number of stored orders misses payments, and falls with retention.
// - Quorum times in the log would make an idle cluster commit entries for ever.
// - If work during a wait counted, one change on a test restore would stop an idle production.
// - If a generation that waits always lost, an original could beat the restore of a cluster that
//   has sold its units.
// - If only the times decided, a mistaken recovery of stale nodes could beat the cluster that has
//   the buyers.

use qiang_engine::UnixMs;

use super::quorum_times::QuorumTimes;
use super::stake::Stake;
use crate::base::cluster::generation::Generation;

/// The facts about one generation that the rule uses.
#[derive(Clone, Copy)]
pub struct Contender<'a> {
    pub generation: &'a Generation,
    pub quorum_times: &'a QuorumTimes,
    pub has_quorum: bool,
    /// Whether it is known to come from a restore or a rebuild.
    pub is_restored: bool,
    /// The id of its change feed.
    pub history: &'a str,
    /// `None` if its protocol counts no changes.
    pub stake: Option<&'a Stake>,
}

impl Contender<'_> {
    /// Whether this generation was the running cluster at `at`, or the one that it was recovered
    /// from was. A restored cluster that no client has used does not count.
    fn was_running(self, at: UnixMs) -> bool {
        let was_in_use = self.generation.has_begun || at < self.generation.created_at;
        // The other side's clock may be ahead, so the current period has no end.
        let is_in_current_period = self.has_quorum && self.quorum_times.ends_by(at);
        was_in_use && (self.quorum_times.contains(at) || is_in_current_period)
    }

    /// Whether this generation was recovered from a cluster that was running when `other` began.
    /// That cluster would have won, and a recovery does not forfeit that.
    fn inherits_victory_over(self, other: Contender<'_>) -> bool {
        let at = other.generation.began_at;
        let is_of_parent = self.generation.parent_began_at < at && at < self.generation.created_at;
        is_of_parent && self.quorum_times.contains(at)
    }

    fn succeeds(self, earlier: Contender<'_>) -> bool {
        !earlier.was_running(self.generation.began_at) || self.inherits_victory_over(earlier)
    }

    /// The log index at which this generation's data was rebuilt from the tables of `other`.
    fn rebuilt_at(self, other: Contender<'_>) -> Option<u64> {
        self.stake?.rebuilt_at(other.history)
    }

    /// Whether `other` has yet to report a count that a verdict needs.
    pub fn awaits_count_of(self, other: Contender<'_>) -> bool {
        self.rebuilt_at(other)
            .zip(other.stake)
            .is_some_and(|(index, stake)| !stake.changes_at.contains_key(&index))
    }

    /// Whether this generation wins as a replacement of `old`. `None` if it is none, or if it holds
    /// no change that was accepted after they parted.
    fn wins_as_replacement(self, old: Contender<'_>) -> Option<bool> {
        let own_generation = self.generation;
        let own_stake = self.stake?;
        let old_stake = old.stake?;
        let has_change =
            own_generation.has_begun || own_generation.began_at > old.generation.began_at;
        if !has_change || !own_generation.is_newer_than(old.generation) {
            return None;
        }

        let uncounted = if own_stake.replaced.nonces.contains(&old.generation.id.nonce) {
            0
        } else {
            let index = self.rebuilt_at(old)?;
            old_stake.changes_at.get(&index).copied().unwrap_or(0)
        };

        let old_has_more = old_stake.changes.saturating_sub(uncounted) > own_stake.changes;
        Some(!(old_has_more && old.was_running(own_generation.began_at)))
    }

    /// The generation that began later wins, unless the other one was running at that time. To beat
    /// its replacement, a generation must also have accepted more changes since they parted. If
    /// neither has accepted any, the older one wins.
    pub fn beats(self, other: Contender<'_>) -> bool {
        if let Some(wins) = self.wins_as_replacement(other) {
            return wins;
        }
        if let Some(loses) = other.wins_as_replacement(self) {
            return !loses;
        }

        match self.generation.began_at.cmp(&other.generation.began_at) {
            std::cmp::Ordering::Greater => self.succeeds(other),
            std::cmp::Ordering::Less => !other.succeeds(self),
            std::cmp::Ordering::Equal => other.generation.is_newer_than(self.generation),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::quorum_times::tests::times;
    use super::*;
    use crate::base::cluster::generation::TablesEnd;
    use crate::base::cluster::generation::tests::child;

    type Facts<'a> = (&'a Generation, &'a [(u64, u64)]);

    /// Whether the first beats the second. Both have a quorum now.
    fn wins(one: Facts<'_>, other: Facts<'_>) -> bool {
        wins_with(one, other, [None, None])
    }

    fn wins_with(one: Facts<'_>, other: Facts<'_>, stakes: [Option<&Stake>; 2]) -> bool {
        let all_times = [times(one.1), times(other.1)];
        let [one, other] = [(one.0, 0), (other.0, 1)].map(|(generation, at)| Contender {
            generation,
            quorum_times: &all_times[at],
            has_quorum: true,
            is_restored: false,
            history: &generation.id.cluster_id,
            stake: stakes[at],
        });
        assert_ne!(one.beats(other), other.beats(one), "exactly one wins");
        one.beats(other)
    }

    fn first() -> Generation {
        Generation::implicit("first", 1)
    }

    #[test]
    fn the_new_generation_wins_if_the_old_one_had_no_quorum_when_it_began() {
        let new = child("new", 150).begun(UnixMs(200));
        let old_times = [(0, 199), (300, 400)];
        assert!(wins((&new, &[(150, 400)]), (&first(), &old_times)));
    }

    #[test]
    fn the_old_generation_wins_if_it_had_a_quorum_then_although_it_has_restarted() {
        let new = child("new", 150).begun(UnixMs(200));
        let old_times = [(0, 250), (300, 400)];
        assert!(wins((&first(), &old_times), (&new, &[(150, 400)])));
    }

    #[test]
    fn a_copy_whose_clock_is_ahead_does_not_beat_a_running_cluster() {
        let new = child("new", 9_000).begun(UnixMs(9_100));
        assert!(wins((&first(), &[(0, 400)]), (&new, &[(9_000, 9_200)])));
    }

    #[test]
    fn a_generation_without_a_change_loses_to_its_parent() {
        let old_times = [(0, 100), (300, 400)];
        let new = child("new", 150);
        assert!(wins((&first(), &old_times), (&new, &[(150, 400)])));
    }

    #[test]
    fn a_generation_without_a_change_defends_the_sales_of_its_parent() {
        let parent = child("parent", 150).begun(UnixMs(200));
        let new = parent.child(child("new", 0).id, UnixMs(250));
        let old_times = [(0, 100), (300, 400)];
        assert!(wins((&new, &[(250, 400)]), (&first(), &old_times)));
    }

    #[test]
    fn of_two_running_restores_the_one_that_clients_used_first_wins() {
        let [early, late] = [child("early", 100), child("late", 110)];
        let running: &[_] = &[(100, 400)];
        assert!(wins((&early, running), (&late, running)));
        let used = late.begun(UnixMs(200));
        assert!(wins((&used, running), (&early, running)));
        assert!(wins((&used, running), (&early.begun(UnixMs(300)), running)));
    }

    #[test]
    fn a_recovered_cluster_beats_a_copy_that_began_while_its_parent_was_running() {
        let copy = child("copy", 150).begun(UnixMs(200));
        let recovered = child("recovered", 300);
        let own_times = [(0, 250), (300, 400)];
        for own in [recovered.begun(UnixMs(350)), recovered] {
            assert!(wins((&own, &own_times), (&copy, &[(150, 400)])));
        }
    }

    #[test]
    fn without_counts_a_forced_recovery_loses_to_its_own_parent_if_that_was_running() {
        let parent = child("parent", 150).begun(UnixMs(200));
        let forced = parent.child(child("forced", 0).id, UnixMs(300));
        let forced = forced.begun(UnixMs(350));
        let own_times = [(150, 250), (300, 400)];
        assert!(wins((&parent, &[(150, 400)]), (&forced, &own_times)));
    }

    const ALWAYS: &[(u64, u64)] = &[(0, 400)];

    fn stake(replaced: &[u64], changes: u64) -> Stake {
        let mut stake = Stake { changes, ..Stake::default() };
        stake.replaced.nonces = replaced.to_vec();
        stake
    }

    /// Whether `new` wins as a replacement of the first generation, with a count of 20.
    fn replacement_wins(new: &Generation, old: Facts<'_>, old_stake: Option<&Stake>) -> bool {
        wins_with((new, &[(150, 400)]), old, [Some(&stake(&[0], 20)), old_stake])
    }

    #[test]
    fn a_replacement_loses_only_to_an_ancestor_that_was_running_and_has_more_changes() {
        let new = child("new", 150).begun(UnixMs(200));
        let was_down: &[_] = &[(0, 100), (300, 400)];
        for (periods, changes, expected) in
            [(ALWAYS, 3, true), (ALWAYS, 20, true), (ALWAYS, 21, false), (was_down, 5_000, true)]
        {
            let wins = replacement_wins(&new, (&first(), periods), Some(&stake(&[], changes)));
            assert_eq!(wins, expected, "{periods:?}, {changes} changes");
        }
    }

    #[test]
    fn a_replacement_needs_a_change_of_its_own_or_of_its_parent() {
        let (idle, unused) = (stake(&[], 0), child("unused", 150));
        assert!(!replacement_wins(&unused, (&first(), ALWAYS), Some(&idle)));
        let parent = unused.begun(UnixMs(200));
        let again = parent.child(child("again", 0).id, UnixMs(250));
        assert!(replacement_wins(&again, (&first(), ALWAYS), Some(&idle)));
    }

    #[test]
    fn counts_do_not_help_against_another_replacement_or_an_older_protocol() {
        let new = child("new", 150).begun(UnixMs(200));
        assert!(!replacement_wins(&new, (&first(), ALWAYS), None));
        let mut sibling = child("sibling", 140).begun(UnixMs(190));
        sibling.id.nonce = 7;
        assert!(!replacement_wins(&new, (&sibling, ALWAYS), Some(&stake(&[0], 1))));
    }

    #[test]
    fn against_a_rebuild_only_the_changes_after_the_end_of_the_tables_count() {
        let new = child("new", 150).begun(UnixMs(200));
        let mut rebuilt = stake(&[], 20);
        let history = "first".to_owned();
        rebuilt.replaced.rebuilt_from = Some(TablesEnd { history, index: 9 });
        for (changes, expected) in [(1_020, true), (1_021, false)] {
            let mut old = stake(&[], changes);
            old.changes_at.insert(9, 1_000);
            let stakes = [Some(&rebuilt), Some(&old)];
            assert_eq!(wins_with((&new, ALWAYS), (&first(), ALWAYS), stakes), expected);
        }
    }
}
