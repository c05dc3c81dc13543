//! What a node knows about its own generation and the others of its lineage, and what follows from
//! that. It does no IO.
//!
//! Invariant: every verdict here was committed by one of its two sides, or follows from a committed
//! take-over. Nodes that know the same verdicts agree on the winner, in whichever order they have
//! learned them.

// An early take-over commits no verdict, because a replacement does not know the full ids of its
// ancestors. Any node derives one of round 1 when it meets an ancestor, and older binaries obey it.
// If the leader had to commit it first, a restarted old cluster would sell in the meantime.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use qiang_engine::codec::Since;
use qiang_engine::protocol;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::card::Card;
use super::quorum_times::QuorumTimes;
use super::rule::Contender;
use super::stake::Stake;
use crate::base::cluster::generation::{
    Generation, GenerationId, LineageRecord, Replaced, Side, Verdict,
};

/// How long another generation's quorum or leader counts as present. It outlasts a missed survey.
const PRESENT_FOR: Duration = Duration::from_secs(4);

/// How long another generation counts as running after the last contact.
const RUNNING_FOR: Duration = Duration::from_secs(10);

/// The number of other generations that are tracked at once.
const RIVALS_MAX: usize = 16;

/// All of it is stored on disk, except the rivals' contact.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Knowledge {
    record: LineageRecord,
    rivals: Vec<Rival>,
    /// See [`Stake::changes_at`].
    changes_at: Since<{ protocol::REPLACEMENTS }, BTreeMap<u64, u64>>,
}

/// Another generation of the lineage that this node has met.
#[derive(Debug, Serialize, Deserialize)]
struct Rival {
    side: Side,
    superseded_by: Vec<GenerationId>,
    stake: Since<{ protocol::REPLACEMENTS }, Stake>,
    #[serde(skip)]
    contact: Contact,
}

/// What this process has recently seen of a rival.
#[derive(Debug, Default)]
struct Contact {
    quorum_times: QuorumTimes,
    /// The peer addresses of its leaders, and of the generations that have defeated it.
    addresses: BTreeSet<String>,
    seen_at: Option<Instant>,
    quorum_seen_at: Option<Instant>,
    leader_seen_at: Option<Instant>,
}

fn is_within(at: Option<Instant>, time: Duration) -> bool {
    at.is_some_and(|at| at.elapsed() < time)
}

impl Rival {
    fn contender(&self) -> Contender<'_> {
        Contender {
            generation: &self.side.generation,
            quorum_times: &self.contact.quorum_times,
            has_quorum: is_within(self.contact.quorum_seen_at, PRESENT_FOR),
            is_restored: false,
            history: &self.side.history,
            stake: self.stake.0.as_ref(),
        }
    }

    fn is_led(&self) -> bool {
        is_within(self.contact.leader_seen_at, PRESENT_FOR)
    }
}

/// How another generation stands against this node's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// A verdict lets it sell.
    Won,
    /// It is newer, and the rule would let it sell. No verdict is known yet, for example because
    /// this generation has no quorum.
    Supersedes,
    /// It is older and has a quorum, and the rule would let it sell. This generation's leader is
    /// about to commit that verdict.
    Contests,
    /// Nothing is decided, and it does not keep this generation from selling.
    Undecided,
    /// It has lost to this generation or to a third one.
    Lost,
}

impl Standing {
    /// Whether this node's generation must not sell.
    pub fn stops_sales(self) -> bool {
        matches!(self, Self::Won | Self::Supersedes | Self::Contests)
    }
}

/// Another generation of this node's lineage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherGeneration {
    pub side: Side,
    pub standing: Standing,
    pub is_newer: bool,
    /// Whether one of its nodes has responded in the last seconds.
    pub is_running: bool,
    /// The round of the verdict between the two, if there is one.
    pub round: Option<u32>,
}

impl Knowledge {
    pub fn generation(&self) -> Option<&Generation> {
        self.record.generation.as_ref()
    }

    pub fn record(&self) -> &LineageRecord {
        &self.record
    }

    pub fn verdicts(&self) -> &[Verdict] {
        &self.record.verdicts
    }

    /// Takes `generation` as this node's. Verdicts on an earlier one no longer apply.
    pub fn adopt(&mut self, generation: &Generation) {
        match self.generation() {
            Some(own_generation) if generation.updates(own_generation) => {
                self.record.generation = Some(generation.clone());
            }
            Some(own_generation) if own_generation.id == generation.id => {}
            // The meta log is being replayed, and has not reached the record yet.
            Some(own_generation)
                if generation.is_implicit() && generation.may_be(own_generation) => {}
            _ => self.record = generation.clone().into(),
        }
    }

    /// Takes what this generation replaces, and its wait, from the meta group's record, if that
    /// describes it.
    pub fn adopt_replaced(&mut self, recorded: &LineageRecord) {
        if recorded.generation == self.record.generation {
            self.record.replaced.clone_from(&recorded.replaced);
            self.record.needs_take_over.clone_from(&recorded.needs_take_over);
            // While the meta log is replayed, its record may not have reached the take-over yet.
            if recorded.taken_over.0.is_some() {
                self.record.taken_over.clone_from(&recorded.taken_over);
            }
        }
    }

    /// The generations that this one replaces. `None` if it is no replacement.
    pub fn replaced(&self) -> Option<&Replaced> {
        self.record.replaced.0.as_ref()
    }

    /// Whether an operator has decided that this generation beats those that it replaces.
    pub fn has_taken_over(&self) -> bool {
        self.record.taken_over.0.is_some()
    }

    /// Whether this generation's take-over applies to `other`.
    pub fn overrules(&self, other: &Side) -> bool {
        let is_older =
            |own_generation: &Generation| own_generation.is_newer_than(&other.generation);
        self.has_taken_over()
            && self.generation().is_some_and(is_older)
            && self.replaced().is_some_and(|replaced| replaced.includes(other))
    }

    /// The verdicts that follow from this generation's take-over, and are not stored yet. They are
    /// ordinary verdicts, so the other side obeys them without knowing of the take-over.
    ///
    /// They replace only a defeat by the rule. A take-over on the other side stands.
    pub fn take_over_verdicts(&self, own_side: &Side) -> Vec<Verdict> {
        let is_open = |other: &Side| {
            self.verdict_with(other.id())
                .is_none_or(|verdict| verdict.round == 0 && verdict.winner.id() == other.id())
        };

        let opponents =
            self.verdicts().iter().filter_map(|verdict| verdict.opponent_of(own_side.id()));
        let losers = self
            .rivals
            .iter()
            .map(|rival| &rival.side)
            .chain(opponents)
            .filter(|other| self.overrules(other) && is_open(other));

        let verdict =
            |loser: &Side| Verdict { round: 1, winner: own_side.clone(), loser: loser.clone() };
        losers.map(verdict).collect()
    }

    /// Whether every generation that this one replaces has lost a verdict to it.
    pub fn has_beaten_replaced(&self) -> bool {
        let own_id = self.generation().map(|generation| &generation.id);
        let losers: Vec<&Side> = self
            .verdicts()
            .iter()
            .filter(|verdict| Some(verdict.winner.id()) == own_id)
            .map(|verdict| &verdict.loser)
            .collect();
        self.replaced().is_none_or(|replaced| replaced.are_all_among(&losers))
    }

    /// This generation's stake, if its log counts this many client changes.
    pub fn stake(&self, changes: u64) -> Stake {
        Stake {
            replaced: self.record.replaced.0.clone().unwrap_or_default(),
            changes,
            changes_at: self.changes_at.0.clone().unwrap_or_default(),
        }
    }

    /// Stores the count of client changes at the log index from which a rival was rebuilt.
    pub fn set_changes_at(&mut self, index: u64, changes: u64) {
        let counts = self.changes_at.0.get_or_insert_default();
        if counts.len() >= RIVALS_MAX {
            counts.pop_first();
        }
        counts.insert(index, changes);
    }

    /// Stores the verdicts that concern this generation. Returns those that are new.
    pub fn learn<'a>(&mut self, verdicts: &'a [Verdict]) -> Vec<&'a Verdict> {
        let Some(own_id) = self.generation().map(|generation| generation.id.clone()) else {
            return Vec::new();
        };

        // Both sides may have committed a verdict for the same round. Ids break the tie.
        let replaces = |next: &Verdict, known: &Verdict| {
            (next.round, next.winner.id()) > (known.round, known.winner.id())
        };

        verdicts
            .iter()
            .filter(|verdict| verdict.opponent_of(&own_id).is_some())
            .filter(|verdict| self.record.put((*verdict).clone(), replaces))
            .collect()
    }

    /// Records the card of another generation's node. Returns whether the generation was unknown.
    pub fn meet(&mut self, card: &Card) -> bool {
        let known_place = self.rivals.iter().position(|rival| rival.side.id() == card.side.id());
        let mut rival = match known_place {
            Some(place) => self.rivals.remove(place),
            None => Rival {
                side: card.side.clone(),
                superseded_by: Vec::new(),
                stake: Since(None),
                contact: Contact::default(),
            },
        };

        // A follower may be behind, so the leader's description is preferred.
        let is_best = card.leads || !rival.is_led();
        let is_outdated = rival.side.generation.updates(&card.side.generation);
        if is_best && !is_outdated {
            rival.side = card.side.clone();
        }
        if card.leads || is_best && !card.superseded_by.is_empty() {
            rival.superseded_by.clone_from(&card.superseded_by);
        }
        if let Some(stake) = &card.stake.0 {
            rival.stake.0.get_or_insert_default().merge(stake);
        }

        let contact = &mut rival.contact;
        let now = Some(Instant::now());
        contact.quorum_times.merge(&card.quorum_times);
        contact.seen_at = now;

        let addresses = card
            .verdicts
            .iter()
            .map(|verdict| &verdict.winner)
            .filter(|winner| winner.id() != card.side.id())
            .map(|winner| winner.peer_address.clone());
        contact.addresses.extend(addresses);

        if card.has_quorum {
            contact.quorum_seen_at = now;
            contact.addresses.extend(card.leader_address.clone());
        }
        if card.leads {
            contact.leader_seen_at = now;
        }

        self.rivals.insert(known_place.unwrap_or(self.rivals.len()), rival);
        if self.rivals.len() > RIVALS_MAX {
            self.rivals.remove(0);
        }
        known_place.is_none()
    }

    /// Forgets the rivals that have gone away and that no longer matter. A newer generation matters
    /// to a node without a quorum, because an operator might recover that node or let it take over.
    pub fn forget_departed(&mut self, own_contender: Contender<'_>) {
        let rivals = std::mem::take(&mut self.rivals);
        let matters = |rival: &Rival| {
            let is_newer = rival.side.generation.is_newer_than(own_contender.generation);
            is_within(rival.contact.seen_at, RUNNING_FOR)
                || is_newer && !own_contender.has_quorum
                || self.standing_of(rival, own_contender) == Standing::Supersedes
        };
        self.rivals = rivals.into_iter().filter(matters).collect();
    }

    fn verdict_with(&self, other: &GenerationId) -> Option<&Verdict> {
        self.verdicts().iter().find(|verdict| verdict.opponent_of(other).is_some())
    }

    fn standing_of(&self, rival: &Rival, own_contender: Contender<'_>) -> Standing {
        let other = rival.contender();
        if let Some(verdict) = self.verdict_with(rival.side.id()) {
            return standing_after(verdict, rival.side.id());
        }
        if rival.superseded_by.iter().any(|by| *by != own_contender.generation.id) {
            return Standing::Lost;
        }

        // Until a migrated cluster has recorded its generation, the rule cannot compare it. A
        // restored one then gives way to any other, and the incarnations settle a recovery.
        if other.generation.is_implicit() && own_contender.generation.is_implicit() {
            let is_other_cluster =
                other.generation.id.cluster_id != own_contender.generation.id.cluster_id;
            if own_contender.is_restored && is_other_cluster && other.has_quorum {
                Standing::Contests
            } else {
                Standing::Undecided
            }
        } else if own_contender.beats(other) {
            Standing::Undecided
        } else if other.generation.is_newer_than(own_contender.generation) {
            Standing::Supersedes
        } else if other.has_quorum {
            Standing::Contests
        } else {
            Standing::Undecided
        }
    }

    /// Every other generation that this node has met or has a verdict on.
    pub fn others(&self, own_contender: Contender<'_>) -> Vec<OtherGeneration> {
        let describe = |side: &Side, standing, is_running| OtherGeneration {
            side: side.clone(),
            standing,
            is_newer: side.generation.is_newer_than(own_contender.generation),
            is_running,
            round: self.verdict_with(side.id()).map(|verdict| verdict.round),
        };

        let met_rivals = self.rivals.iter().map(|rival| {
            let is_running = is_within(rival.contact.seen_at, RUNNING_FOR);
            describe(&rival.side, self.standing_of(rival, own_contender), is_running)
        });

        let only_judged = self.verdicts().iter().filter_map(|verdict| {
            let side = verdict.opponent_of(&own_contender.generation.id)?;
            let is_met = self.rivals.iter().any(|rival| rival.side.id() == side.id());
            (!is_met).then(|| describe(side, standing_after(verdict, side.id()), false))
        });

        met_rivals.chain(only_judged).collect()
    }

    /// The verdict that this generation's leader must commit next: on an older generation whose
    /// leader is in contact. A generation that has been superseded defeats no other.
    pub fn due_verdict(&self, own_contender: Contender<'_>, own_side: &Side) -> Option<Verdict> {
        let is_final = |other: &OtherGeneration| {
            matches!(other.standing, Standing::Won | Standing::Supersedes)
        };
        if own_contender.generation.is_implicit() || self.others(own_contender).iter().any(is_final)
        {
            return None;
        }

        let rival_with = |standing| {
            self.rivals.iter().find(|rival| {
                rival.is_led()
                    && !own_contender.awaits_count_of(rival.contender())
                    && own_contender.generation.is_newer_than(&rival.side.generation)
                    && self.standing_of(rival, own_contender) == standing
            })
        };

        let (winner, loser) = match rival_with(Standing::Contests) {
            Some(rival) => (&rival.side, own_side),
            None => (own_side, &rival_with(Standing::Undecided)?.side),
        };
        Some(Verdict { round: 0, winner: winner.clone(), loser: loser.clone() })
    }

    /// The peer addresses at which nodes of other generations have been seen.
    pub fn addresses(&self) -> Vec<String> {
        let own_id = self.generation().map(|generation| &generation.id);
        let opponents = self.verdicts().iter().filter_map(|verdict| verdict.opponent_of(own_id?));
        let contact_addresses =
            self.rivals.iter().flat_map(|rival| rival.contact.addresses.iter().cloned());

        self.rivals
            .iter()
            .map(|rival| &rival.side)
            .chain(opponents)
            .map(|side| side.peer_address.clone())
            .chain(contact_addresses)
            .collect()
    }
}

fn standing_after(verdict: &Verdict, other: &GenerationId) -> Standing {
    if verdict.winner.id() == other { Standing::Won } else { Standing::Lost }
}

#[cfg(test)]
pub(crate) mod tests;
