//! Tests of what a node concludes from the cards and verdicts that it has received.

use qiang_engine::{UnixMs, codec};

use super::super::quorum_times::tests::times;
use super::*;
use crate::base::cluster::generation::TablesEnd;
use crate::base::cluster::generation::tests::{child, side, verdict};

/// The card of a leader that had a quorum in these periods.
pub fn card(generation: &Generation, periods: &[(u64, u64)]) -> Card {
    Card {
        lineages: vec!["first".to_owned()],
        side: side(generation),
        quorum_times: times(periods),
        has_quorum: true,
        leads: true,
        leader_address: Some(side(generation).peer_address),
        superseded_by: Vec::new(),
        verdicts: Vec::new(),
        stake: Since(None),
    }
}

/// A node that knows only its own card.
struct Observer {
    own: Card,
    knowledge: Knowledge,
}

impl Observer {
    fn of(own: Card) -> Self {
        let mut knowledge = Knowledge::default();
        knowledge.adopt(&own.side.generation);
        Observer { own, knowledge }
    }

    fn standings(&self) -> Vec<Standing> {
        let others = self.knowledge.others(contender(&self.own));
        others.iter().map(|other| other.standing).collect()
    }

    /// The name of the winner of the verdict that is due.
    fn due_winner(&self) -> Option<String> {
        let due = self.knowledge.due_verdict(contender(&self.own), &self.own.side);
        due.map(|verdict| verdict.winner.generation.id.cluster_id)
    }
}

fn contender(card: &Card) -> Contender<'_> {
    Contender {
        generation: &card.side.generation,
        quorum_times: &card.quorum_times,
        has_quorum: card.has_quorum,
        is_restored: card.side.id().cluster_id != "first",
        history: &card.side.history,
        stake: card.stake.0.as_ref(),
    }
}

/// The first generation, which was down from 100 to 300.
fn old() -> Card {
    card(&Generation::implicit("first", 1), &[(0, 100), (300, 400)])
}

/// A generation that began at 200.
fn new() -> Card {
    card(&child("new", 150).begun(UnixMs(200)), &[(150, 400)])
}

fn unused() -> Card {
    card(&child("unused", 160), &[(160, 400)])
}

#[test]
fn only_the_newer_generation_decides_and_the_older_one_waits_for_it() {
    let mut newer = Observer::of(new());
    newer.knowledge.meet(&old());
    assert_eq!(newer.standings(), [Standing::Undecided]);
    assert_eq!(newer.due_winner().as_deref(), Some("new"));
    let mut older = Observer::of(old());
    older.knowledge.meet(&new());
    assert_eq!(older.standings(), [Standing::Supersedes]);
    assert_eq!(older.due_winner(), None);
}

#[test]
fn an_old_node_without_a_quorum_causes_no_verdict_and_no_pause() {
    let mut newer = Observer::of(unused());
    newer.knowledge.meet(&Card { has_quorum: false, leads: false, ..old() });
    assert_eq!(newer.standings(), [Standing::Undecided]);
    assert_eq!(newer.due_winner(), None);
}

#[test]
fn an_old_follower_pauses_a_losing_generation_but_only_its_leader_causes_the_verdict() {
    let mut newer = Observer::of(unused());
    let leads = false;
    newer.knowledge.meet(&Card { leads, ..old() });
    assert_eq!(newer.standings(), [Standing::Contests]);
    assert_eq!(newer.due_winner(), None);
    newer.knowledge.meet(&old());
    assert_eq!(newer.due_winner().as_deref(), Some("first"));
}

#[tokio::test(start_paused = true)]
async fn a_superseding_generation_is_remembered_after_a_restart_and_without_contact() {
    let mut older = Observer::of(old());
    older.knowledge.meet(&new());
    older.knowledge.meet(&unused());
    tokio::time::advance(RUNNING_FOR).await;
    older.knowledge.forget_departed(contender(&older.own));
    older.knowledge = codec::decode(&codec::encode(&older.knowledge)).unwrap();
    assert_eq!(older.standings(), [Standing::Supersedes]);
}

#[test]
fn a_cluster_that_an_older_protocol_has_restored_gives_way_without_a_verdict() {
    let earlier = card(&Generation::implicit("earlier", 1), &[(0, 400)]);
    let mut restored = Observer::of(earlier.clone());
    restored.knowledge.meet(&old());
    assert_eq!(restored.standings(), [Standing::Contests]);
    assert_eq!(restored.due_winner(), None);
    let mut source = Observer::of(old());
    source.knowledge.meet(&earlier);
    assert_eq!(source.standings(), [Standing::Undecided]);
}

#[test]
fn a_superseded_generation_defeats_no_other() {
    let third = child("third", 500);
    let mut unused = Observer::of(unused());
    let superseded_by = vec![third.id.clone()];
    unused.knowledge.meet(&Card { superseded_by, ..old() });
    assert_eq!(unused.standings(), [Standing::Lost]);
    assert_eq!(unused.due_winner(), None);

    let mut newer = Observer::of(new());
    newer.knowledge.meet(&old());
    let defeat = verdict(0, &third, &new().side.generation);
    newer.knowledge.learn(&[defeat]);
    assert_eq!(newer.due_winner(), None);
}

#[test]
fn both_sides_agree_after_each_has_committed_its_own_victory() {
    let [one, other] = [old(), new()].map(|card| card.side.generation);
    let verdicts = [verdict(1, &one, &other), verdict(1, &other, &one)];
    let mut sides = [old(), new()].map(Observer::of);
    for (place, side) in sides.iter_mut().enumerate() {
        side.knowledge.learn(&verdicts[place..=place]);
        side.knowledge.learn(&verdicts);
    }
    let standings = sides.map(|side| side.standings());
    assert_eq!(standings, [[Standing::Won], [Standing::Lost]]);
}

#[test]
fn a_request_keeps_the_newest_verdicts_that_fit() {
    let own = child(&"x".repeat(100), 1);
    let verdicts = (0..16).map(|round| verdict(round, &own, &own)).collect();
    let fitted = Card { verdicts, ..old() }.fit_for_request();
    assert!(codec::encode(&fitted).len() < 4_000);
    assert_eq!(fitted.verdicts.last().map(|it| it.round), Some(15));
}

/// The first generation, which has always had a quorum, and has accepted 100 changes.
fn running() -> Card {
    let mut running = card(&Generation::implicit("first", 1), &[(0, 400)]);
    running.stake.0.get_or_insert_default().changes = 100;
    running
}

#[test]
fn an_idle_generation_stays_stopped_after_a_restart_although_no_verdict_has_arrived() {
    let mut recovered = new();
    let stake = recovered.stake.0.get_or_insert_default();
    (stake.replaced.nonces, stake.changes) = (vec![0], 101);
    let mut older = Observer::of(running());
    older.knowledge.meet(&recovered);
    older.knowledge = codec::decode(&codec::encode(&older.knowledge)).unwrap();
    assert_eq!(older.standings(), [Standing::Supersedes]);
}

#[test]
fn a_rebuild_decides_only_once_its_source_has_reported_what_the_tables_include() {
    let (mut rebuilt, mut source) = (new(), running());
    let history = source.side.history.clone();
    let stake = rebuilt.stake.0.get_or_insert_default();
    stake.replaced.rebuilt_from = Some(TablesEnd { history, index: 9 });
    let mut newer = Observer::of(rebuilt);
    newer.knowledge.meet(&source);
    assert_eq!(newer.due_winner(), None);
    source.stake.0.as_mut().unwrap().changes_at.insert(9, 100);
    newer.knowledge.meet(&source);
    assert_eq!(newer.due_winner().as_deref(), Some("new"));
}

/// A replacement of the first generation, with fewer changes, on which an operator has taken over.
fn taken_over() -> Observer {
    let mut own = new();
    let stake = own.stake.0.get_or_insert_default();
    stake.replaced.nonces = vec![0];
    let record = LineageRecord {
        replaced: Since(Some(stake.replaced.clone())),
        taken_over: Since(Some(own.side.id().clone())),
        ..own.side.generation.clone().into()
    };
    let mut observer = Observer::of(own);
    observer.knowledge.adopt_replaced(&record);
    observer
}

impl Observer {
    /// Takes in a card as a node does.
    fn receive(&mut self, card: &Card) {
        self.knowledge.meet(card);
        self.knowledge.learn(&card.verdicts);
        let implied = self.knowledge.take_over_verdicts(&self.own.side);
        self.knowledge.learn(&implied);
    }
}

#[test]
fn a_take_over_beats_a_replaced_generation_until_that_takes_over_too() {
    let [old, new] = [running(), new()].map(|card| card.side.generation);
    for (verdicts, expected) in [
        (vec![], Standing::Lost),
        (vec![verdict(0, &old, &new)], Standing::Lost),
        (vec![verdict(1, &old, &new)], Standing::Won),
        (vec![verdict(2, &old, &new)], Standing::Won),
    ] {
        let mut replacement = taken_over();
        replacement.receive(&Card { verdicts, ..running() });
        assert_eq!(replacement.standings(), [expected]);
        assert_eq!(replacement.due_winner(), None);
        let has_won = expected == Standing::Lost;
        assert_eq!(replacement.knowledge.has_beaten_replaced(), has_won);
    }
}

#[test]
fn a_take_over_issues_no_verdict_against_a_sibling() {
    let mut sibling = card(&child("sibling", 140).begun(UnixMs(190)), &[(140, 400)]);
    sibling.side.generation.id.nonce = 7;

    let mut replacement = taken_over();
    replacement.receive(&sibling);
    assert_eq!(replacement.standings(), [Standing::Contests]);
}
