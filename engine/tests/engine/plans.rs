//! A plan's statement changes together with its promotion, and is stored like it.

use std::sync::Arc;

use qiang_engine::change::change_set_until;
use qiang_engine::codec;
use qiang_engine::command::{Code, PlanCommand, PromotionSearch};
use qiang_engine::executor::SingleThread;
use qiang_engine::limits::PROMOTIONS_SCAN_BUDGET;
use qiang_engine::plan::{Statement, StatementChanged};
use qiang_engine::promotion::Terms;
use qiang_engine::shard::{Decision, DecisionContext, ShardSet};
use qiang_engine::{Answer, Command, FlowRecord, Replica, Shard, ShardIndex, UnixMs};
use qiang_testkit::golden;

use crate::changes::Leader;
use crate::support::{DrivenShard, RECORDS, create, promotion_id, shard_index_of};

pub fn statement(version: u64, end: u64) -> Statement {
    Statement {
        plan: "weekly".parse().unwrap(),
        quantity: 1,
        terms: Arc::new(Terms { ends_at: Some(UnixMs(end)), ..Terms::default() }),
        is_kept: false,
        version,
    }
}

/// Writes the statement of the promotion `N`.
pub fn write(
    expected_version: Option<u64>,
    statement: Option<Statement>,
    command: Option<Command>,
) -> Command {
    let (promotion_id, command) = (promotion_id("N"), command.map(Box::new));
    PlanCommand::Write { promotion_id, expected_version, statement, command }.into()
}

pub fn stated_version(shard: &Shard) -> Option<u64> {
    let read = PlanCommand::Get(promotion_id("N")).into();
    match ShardSet::new([shard]).decide(ShardIndex(0), &read, &DecisionContext::at(UnixMs(1))) {
        Ok(Decision::Answer(Answer::Planned { found, .. })) => {
            Some(found[0].statement.as_ref()?.version)
        }
        other => panic!("{other:?}"),
    }
}

fn planned_create() -> Command {
    write(None, Some(statement(1, 9)), Some(create("N", 1)))
}

fn discard() -> Command {
    let promotion_id = promotion_id("N");
    Command::DiscardPromotion { promotion_id }
}

#[test]
fn a_stale_write_or_a_refused_command_changes_nothing() {
    let mut driven = DrivenShard::new(1);
    driven.at(1, &planned_create()).unwrap();
    let before = driven.shard.clone();
    for (command, code) in [
        (write(None, None, Some(discard())), Code::VersionConflict { version: 1 }),
        (write(Some(1), None, Some(create("N", 2))), Code::PromotionExists),
    ] {
        assert_eq!(driven.at(1, &command).unwrap_err().code, code);
        assert!(driven.shard == before);
    }
}

#[test]
fn a_restore_to_any_cursor_has_a_promotion_and_its_statement_or_neither() {
    let mut leader = Leader::with_promotions();
    let before = leader.driver.replica().clone();
    let prune = write(Some(1), None, Some(discard()));
    let entry = leader.decide(&[planned_create(), prune, planned_create()]).unwrap();
    let id = promotion_id("N");
    for (position, exists) in [(0, true), (1, false), (2, true)] {
        let mut replica = before.clone();
        let cut = change_set_until(&entry, position).unwrap();
        replica.apply_change_set(3, &cut).unwrap();
        let shard = replica.shard(shard_index_of(&id));
        assert_eq!(shard.promotion(&id).is_some(), exists);
        assert_eq!(stated_version(shard).is_some(), exists);
    }
}

#[test]
fn commands_records_and_snapshots_keep_their_bytes() {
    let command = planned_create();
    let stored = golden(RECORDS, "command_plan", &codec::encode(&command));
    assert_eq!(codec::decode::<Command>(&stored).unwrap(), command);

    let record = FlowRecord::PromotionPlanned(Box::new(StatementChanged {
        promotion_id: promotion_id("N"),
        before: Some(statement(1, 9)),
        after: Some(statement(2, 10)),
        at: UnixMs(5),
    }));
    let stored = golden(RECORDS, "promotion_planned", &codec::encode(&record));
    assert_eq!(codec::decode::<FlowRecord>(&stored).unwrap(), record);

    let mut driven = DrivenShard::new(1);
    driven.at(1, &command).unwrap();
    driven.at(1, &discard()).unwrap();
    let (mut replica, mut saved) = (Replica::from_shards([driven.shard]), Vec::new());
    replica.save(&mut saved, &SingleThread).unwrap();
    for bytes in [golden(RECORDS, "snapshot_with_plan", &saved), saved] {
        let loaded = Replica::load(&mut bytes.as_slice(), 2, &SingleThread).unwrap();
        assert!(loaded.shards().eq(replica.shards()));
        assert_eq!(stated_version(loaded.shard(ShardIndex(0))), Some(1));
    }
}

#[test]
fn a_search_among_closed_promotions_stops_at_its_budget_and_continues() {
    let mut driven = DrivenShard::new(1);
    for number in 0..=PROMOTIONS_SCAN_BUDGET {
        let id = format!("P{number:04}");
        driven.at(1, &create(&id, 1)).unwrap();
        let promotion_id = promotion_id(&id);
        driven.at(1, &Command::EndPromotion { promotion_id }).unwrap();
    }
    let text = format!("p{PROMOTIONS_SCAN_BUDGET}");
    let search = Some(Box::new(PromotionSearch { text, from: None, to: None }));
    let list =
        |after| Command::ListPromotions { state: None, after, limit: 9, search: search.clone() };
    let Ok(Answer::PromotionsUpTo { views, scanned_to }) = driven.at(1, &list(None)) else {
        panic!("the scan had no limit");
    };
    assert_eq!(views, []);
    let rest = driven.at(1, &list(Some(scanned_to)));
    assert!(matches!(rest, Ok(Answer::Promotions(views)) if views.len() == 1));
}
