//! One node's state under the rule: its knowledge, its quorum, and whether it has asked its peers.
//! It does no IO.
//!
//! Invariant: the node sells only if it has asked its peers since it last lacked a quorum.

use std::time::Duration;

use qiang_engine::UnixMs;
use qiang_engine::codec::Since;
use qiang_storage::{FIRST_INCARNATION, node_number};
use tokio::time::Instant;

use super::card::Card;
use super::knowledge::{Knowledge, OtherGeneration, Standing};
use super::observation::Observation;
use super::quorum_times::QuorumTimes;
use super::rule::Contender;
use super::stake::Stake;
use super::status::Replacement;
use crate::base::cluster::generation::{Generation, GenerationId, LineageRecord, Side, Verdict};
use crate::base::cluster::member::NodeInfo;
use crate::base::options::Timing;
use crate::base::runtime::random_u64;
use crate::replication::group::sales_permit::{Permission, TakeOver};

/// A shorter time without a quorum is an election or a stall, and not an outage.
const OUTAGE_MIN: Duration = Duration::from_secs(3);

/// How long a restored node that no client has used waits for calls before it sells. It may have a
/// member's address without knowing the other members. They call it about once a second.
const LISTENS_FOR: Duration = Duration::from_secs(2);

pub struct LineageState {
    pub knowledge: Knowledge,
    pub quorum_times: QuorumTimes,
    info: NodeInfo,
    timing: Timing,
    started_at: Instant,
    seen: Observation,
    stake: Stake,
    /// When the cluster last had a quorum, on both clocks.
    last_quorum: Option<(Instant, UnixMs)>,
    /// Incremented whenever the peers must be asked before the next sale.
    question: u64,
    /// The last question to which the peers have responded.
    answered: Option<u64>,
    /// Set when the peers should be contacted at once.
    pub has_news: bool,
}

impl LineageState {
    /// `on_disk` holds the meta state on disk, which may be uncommitted. `is_founder` is whether
    /// the node is one of its cluster's first voters.
    pub fn new(
        (mut knowledge, quorum_times): (Knowledge, QuorumTimes),
        info: NodeInfo,
        timing: Timing,
        on_disk: Observation,
        is_founder: bool,
    ) -> Self {
        if let Some(implicit) = on_disk.generation(is_founder).filter(Generation::is_implicit) {
            knowledge.adopt(&implicit);
        }

        LineageState {
            stake: knowledge.stake(on_disk.client_changes),
            knowledge,
            quorum_times,
            info,
            timing,
            started_at: Instant::now(),
            seen: on_disk,
            last_quorum: None,
            question: 0,
            answered: None,
            has_news: false,
        }
    }

    pub fn observe(&mut self, seen: Observation) {
        let was_stopped = self.is_stopped();

        if let Some(at) = seen.quorum_at {
            let age_ms = u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
            self.record_quorum(at, UnixMs(seen.now.0.saturating_sub(age_ms)));
        }

        let verdicts = seen.meta.lineage.verdicts.clone();
        self.seen = seen;

        if let Some(generation) = self.seen.generation(false) {
            let previous_generation = self.knowledge.generation().cloned();
            self.knowledge.adopt(&generation);
            let is_same = |previous: &Generation| {
                previous.id == generation.id || previous.may_be(&generation)
            };
            if !previous_generation.as_ref().is_some_and(is_same) {
                self.ask_again();
            }
            self.has_news |= previous_generation.as_ref() != self.knowledge.generation();
        }

        self.knowledge.adopt_replaced(&self.seen.meta.lineage);
        self.stake = self.knowledge.stake(self.seen.client_changes);
        self.learn(&verdicts, was_stopped);

        if let Some(generation) = self.generation().cloned() {
            // A wait adds no quorum times, so the parent's last period would seem to go on.
            if self.take_over() == TakeOver::Awaited {
                self.quorum_times.add(generation.created_at, generation.created_at);
            }

            let has_quorum = self.has_quorum() && !self.seen.is_excluded;
            self.knowledge.forget_departed(Contender {
                generation: &generation,
                quorum_times: &self.quorum_times,
                has_quorum,
                is_restored: self.seen.is_restored(),
                history: self.seen.identity.history(),
                stake: Some(&self.stake),
            });
        }
    }

    fn record_quorum(&mut self, at: Instant, time: UnixMs) {
        let outage_min = self.outage_min();
        let mut from = time;
        match self.last_quorum {
            Some((last, _)) if at <= last => return,
            Some((last, last_time)) if at - last < outage_min => {
                if Duration::from_millis(time.ms_since(last_time)) < 2 * outage_min {
                    from = last_time.min(time);
                } else {
                    // The machine may have been suspended together with its monotonic clock.
                    self.ask_again();
                }
            }
            _ => self.ask_again(),
        }

        // A cluster that waits has sold nothing, so it does not count as running.
        if self.take_over() == TakeOver::NotAwaited {
            self.quorum_times.add(from, time);
        }
        self.last_quorum = Some((at, time));
    }

    fn outage_min(&self) -> Duration {
        OUTAGE_MIN.max(self.timing.quorum_timeout())
    }

    fn has_quorum(&self) -> bool {
        let timeout = self.timing.quorum_timeout();
        self.last_quorum.is_some_and(|(at, _)| at.elapsed() < timeout)
    }

    fn ask_again(&mut self) {
        self.question += 1;
        self.has_news = true;
    }

    /// Call this when a survey starts, and pass the result to [`Self::end_survey`].
    pub fn begin_survey(&self) -> u64 {
        self.question
    }

    pub fn end_survey(&mut self, question: u64) {
        self.answered = Some(question);
    }

    pub fn has_asked(&self) -> bool {
        self.answered == Some(self.question)
    }

    fn leads(&self) -> bool {
        self.seen.leads && self.seen.has_caught_up && self.has_quorum() && self.has_asked()
    }

    /// This node's generation. `None` on a node that has not joined yet, and between a restore or
    /// a recovery and the first leader.
    pub fn generation(&self) -> Option<&Generation> {
        self.knowledge.generation().filter(|generation| self.seen.is_current(generation))
    }

    /// Whether a recovery has ended this node's generation, and it has yet to learn the next one.
    pub fn awaits_generation(&self) -> bool {
        self.knowledge.generation().is_some() && self.generation().is_none()
    }

    fn contender(&self) -> Option<Contender<'_>> {
        Some(Contender {
            generation: self.generation()?,
            quorum_times: &self.quorum_times,
            has_quorum: self.has_quorum(),
            is_restored: self.seen.is_restored(),
            history: self.seen.identity.history(),
            stake: Some(&self.stake),
        })
    }

    pub fn side(&self) -> Option<Side> {
        Some(Side {
            generation: self.generation()?.clone(),
            history: self.seen.identity.history().to_owned(),
            orders: self.seen.orders,
            node_id: self.seen.identity.node_id,
            peer_address: self.info.peer_address.clone(),
            http_address: self.info.http_address.clone(),
        })
    }

    pub fn others(&self) -> Vec<OtherGeneration> {
        self.contender().map_or_default(|contender| self.knowledge.others(contender))
    }

    pub fn card(&self) -> Option<Card> {
        // A generation that only waits for its own verdict is not listed as superseded. Three such
        // generations could each take the others for stopped, and all sell.
        let mut winners = self.others();
        winners.retain(|other| matches!(other.standing, Standing::Won | Standing::Supersedes));

        Some(Card {
            lineages: self.seen.lineages(),
            side: self.side()?,
            quorum_times: self.quorum_times.clone(),
            has_quorum: self.has_quorum(),
            leads: self.leads(),
            leader_address: self.seen.leader_address.clone(),
            superseded_by: winners.iter().map(|winner| winner.side.id().clone()).collect(),
            verdicts: self.knowledge.verdicts().to_vec(),
            stake: Since(Some(self.stake.clone())),
        })
    }

    /// The log index whose count of client changes the rule needs for `card`, if that is unknown.
    pub fn uncounted_index(&self, card: &Card) -> Option<u64> {
        let other_stake = card.stake.0.as_ref()?;
        let index = other_stake.rebuilt_at(self.seen.identity.history())?;
        (!self.stake.changes_at.contains_key(&index)).then_some(index)
    }

    /// Takes in another node's card. Returns whether that node belongs to this lineage.
    pub fn receive(&mut self, card: &Card) -> bool {
        let lineages = self.seen.lineages();
        let was_stopped = self.is_stopped();
        if !card.lineages.iter().any(|lineage| lineages.contains(lineage)) {
            return false;
        }

        let Some(own_generation) = self.generation() else {
            return true;
        };

        if own_generation.id == *card.side.id() || own_generation.may_be(&card.side.generation) {
            self.quorum_times.merge(&card.quorum_times);
        } else {
            let known_addresses = self.knowledge.addresses();
            if self.knowledge.meet(card) {
                tracing::warn!(
                    generation = %card.side.id(),
                    node = node_number(card.side.node_id),
                    address = card.side.peer_address,
                    has_quorum = card.has_quorum,
                    "a node of another generation of this cluster is running; only one generation may sell"
                );
                self.has_news = true;
                // Its card may name further addresses, which this survey has missed.
                if !self.has_asked() {
                    self.ask_again();
                }
            }
            if card.has_quorum
                && let Some(leader) = &card.leader_address
            {
                self.has_news |= !known_addresses.contains(leader);
            }
        }

        self.learn(&card.verdicts, was_stopped);
        true
    }

    fn is_stopped(&self) -> bool {
        self.permission() == Permission::Refuse
    }

    /// Stores `verdicts`, and then those that follow from a take-over. So the response to a card
    /// already has the verdict against its sender.
    fn learn(&mut self, verdicts: &[Verdict], was_stopped: bool) {
        self.store_verdicts(verdicts, was_stopped);
        if self.knowledge.has_taken_over()
            && let Some(own_side) = self.side()
        {
            let implied = self.knowledge.take_over_verdicts(&own_side);
            self.store_verdicts(&implied, was_stopped);
        }
    }

    fn store_verdicts(&mut self, verdicts: &[Verdict], was_stopped: bool) {
        let Some(own_id) = self.generation().map(|generation| generation.id.clone()) else {
            return;
        };

        for verdict in self.knowledge.learn(verdicts) {
            tracing::warn!(
                winner = %verdict.winner.id(),
                winner_address = verdict.winner.peer_address,
                loser = %verdict.loser.id(),
                loser_address = verdict.loser.peer_address,
                "a verdict decides which generation of this cluster may sell"
            );
            self.has_news = true;

            // After a reversal, the other side must hear of it before this one sells. A replacement
            // that has taken over in advance is selling already, and does not pause.
            let is_foreseen = !was_stopped && self.knowledge.overrules(&verdict.loser);
            if verdict.round > 0 && *verdict.winner.id() == own_id && !is_foreseen {
                self.ask_again();
            }
        }
    }

    pub fn permission(&self) -> Permission {
        let is_superseded = self.others().iter().any(|other| other.standing.stops_sales());
        if is_superseded || self.seen.is_excluded {
            return Permission::Refuse;
        }

        let (Some(generation), Some((quorum_at, _))) = (self.generation(), self.last_quorum) else {
            return Permission::Wait;
        };

        let is_unused_restore =
            !generation.has_begun && generation.id.incarnation == FIRST_INCARNATION;
        if !self.has_asked() || is_unused_restore && self.started_at.elapsed() < LISTENS_FOR {
            return Permission::Wait;
        }

        Permission::Sell { until: quorum_at + self.outage_min(), has_begun: generation.has_begun }
    }

    pub fn take_over(&self) -> TakeOver {
        // Until the first leader has created the generation, only the restored record describes it.
        let record = match self.knowledge.generation() {
            None if self.seen.meta.cluster.revision == 0 => return TakeOver::Unknown,
            None => &self.seen.meta.lineage,
            Some(_) => self.knowledge.record(),
        };

        if record.awaits_take_over() || record.predates_lost_orders(&self.seen.identity) {
            TakeOver::Awaited
        } else {
            TakeOver::NotAwaited
        }
    }

    /// The record of this generation's first change. One that waits begins only at its take-over.
    pub fn beginning(&self, now: UnixMs) -> Option<LineageRecord> {
        if self.take_over() == TakeOver::Awaited {
            return None;
        }
        Some(self.generation()?.begun(now).into())
    }

    /// What this node must commit next, if it leads the meta group.
    pub fn due_record(&self) -> Option<LineageRecord> {
        let seen = &self.seen;
        if !seen.leads {
            return None;
        }

        let Some(contender) = self.contender() else {
            return (seen.meta.cluster.revision > 0).then(|| self.next_record());
        };

        let is_first =
            contender.generation.id.incarnation == FIRST_INCARNATION && !seen.is_restored();
        // A record has a new id, to which a verdict against the implicit one would not apply.
        if contender.generation.is_implicit() && !is_first && !self.is_stopped() {
            // An older protocol has restored or recovered this cluster. It has been in use since an
            // unknown time.
            return Some(self.next_generation().begun(seen.now).into());
        }

        let side = self.side()?;
        if !self.leads() {
            return None;
        }
        Some(vec![self.knowledge.due_verdict(contender, &side)?].into())
    }

    fn next_record(&self) -> LineageRecord {
        let Observation { meta, identity, .. } = &self.seen;
        meta.lineage.of_child(self.next_generation(), identity, meta.protocol)
    }

    fn next_generation(&self) -> Generation {
        let identity = &self.seen.identity;
        let implicit = Generation::implicit(&identity.cluster_id, identity.incarnation);
        let parent = self.seen.meta.lineage.generation.as_ref();
        let id = GenerationId { nonce: (random_u64() >> 32).max(1), ..implicit.id.clone() };
        parent.unwrap_or(&implicit).child(id, self.seen.now)
    }

    /// The verdicts by which this generation overrules every other that it has not defeated yet.
    pub fn reversals(&self) -> Vec<Verdict> {
        let mut others = self.others();
        others.retain(|other| other.standing != Standing::Lost || other.round.is_none());

        let reverse = |other: OtherGeneration| {
            Some(Verdict {
                round: other.round.unwrap_or(0) + 1,
                winner: self.side()?,
                loser: other.side,
            })
        };
        others.into_iter().filter_map(reverse).collect()
    }

    /// `None` unless this generation is a replacement. The one that a node awaits will be one.
    pub fn replacement(&self) -> Option<Replacement> {
        let is_awaited = self.awaits_generation();
        if !is_awaited {
            self.generation().and(self.knowledge.replaced())?;
        }

        // Only a recovery that abandons a majority starts a new history. Any other leaves too few
        // old nodes for a quorum.
        let identity = &self.seen.identity;
        let may_have_quorum = self.seen.is_restored() || identity.history() != identity.cluster_id;

        // The take-over and the verdicts of the previous generation do not count for the next.
        let has_taken_over = !is_awaited && self.knowledge.has_taken_over();
        let is_decided = has_taken_over || (!is_awaited && self.knowledge.has_beaten_replaced());
        Some(Replacement {
            has_taken_over,
            awaits_take_over: self.take_over() == TakeOver::Awaited,
            old_side_can_win: may_have_quorum && !is_decided && !self.is_stopped(),
        })
    }

    /// The highest incarnation of this cluster that has lost to this generation, or 0.
    pub fn overruled_incarnation(&self) -> u64 {
        let mut defeated = self.others();
        defeated.retain(|other| other.standing == Standing::Lost && other.round.is_some());
        defeated
            .iter()
            .map(|other| other.side.id())
            .filter(|id| id.cluster_id == self.seen.identity.cluster_id)
            .map(|id| id.incarnation)
            .max()
            .unwrap_or(0)
    }
}
