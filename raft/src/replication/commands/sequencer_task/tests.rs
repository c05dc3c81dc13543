//! Tests of the sequencer task. They cover which no-op (blank) entries let a leader accept writes,
//! when queued commands are decided, and what the task publishes.

use std::sync::Arc;
use std::thread;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchSender;
use openraft::impls::leader_id_adv::LeaderId;
use qiang_engine::command::{OrderFilter, OrderSearch};
use qiang_engine::executor::{Executor, Job, SingleThread};
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::promotion::Terms;
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Command, PromotionId, Replica, ShardIndex, UnixMs};

use super::*;
use crate::base::health_state::CommitBlock;
use crate::base::options::{ExpiryPolicy, Policy, Timing};
use crate::base::runtime::Clock;
use crate::replication::commands::early_response::EarlyResponder;
use crate::replication::log::group_id::SALES_GROUP;
use crate::replication::mailbox::Mailbox;
use crate::replication::mailbox::command_list::{CommandList, chunks_of};

fn task() -> SequencerTask {
    let policy = Policy {
        default_rate: None,
        rate_percent: 100,
        order_retention_ms: 1,
        flow_retention_ms: 1,
        expiry: None,
    };
    let context = SequencerContext {
        read_view: ReadView::default(),
        policy: PolicyCell::new(policy),
        lease: Lease::of(Timing { election_ms_min: 0 }),
        clock: AgreedTime::new(1, Clock::default()),
        waits_for_clocks: false,
        steady_time: SteadyTime::from(Clock::default().now()),
        uptime: Uptime::new(None, Clock::default().now(), Timing::default()),
    };
    SequencerTask::new(Arc::new(crate::testing::shard_group()), context)
}

#[tokio::test]
async fn a_node_that_cannot_decode_an_entry_at_startup_does_not_lead() {
    let (_dir, groups) = crate::testing::groups();
    let mut task = SequencerTask { group: groups.shards.clone(), ..task() };
    let unreadable =
        LogEvent::ChangeSet { index: 1, bytes: Bytes::from_static(b"of a later version") };
    task.group.mailbox.push_log(unreadable);
    task.run_iteration().await;
    assert!(task.group.stopped().is_some());
    // The Raft instance becomes available only after all committed entries have been read.
    groups.start(SALES_GROUP).await.expect("it starts");
    let runs = || groups.shards.with_metrics(|metrics| metrics.running_state.is_ok());
    while runs() == Some(true) {
        task.run_iteration().await;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// A blank entry at `index` that this node proposed as the leader of `term`.
fn own_blank(term: u64, index: u64) -> LogId {
    let leader_id = LeaderId { term, node_id: 1 };
    LogId { leader_id, index }
}

fn create(id: &str) -> Command {
    Command::CreatePromotion {
        promotion_id: PromotionId::new(id).expect("an id"),
        quantity: 1,
        terms: Box::new(Terms::default()),
    }
}

/// A sequencer whose write session started at entry 1 of term 1, with one pending change set.
fn sequencer_with_a_pending_change_set(task: &mut SequencerTask) -> Sequencer<ReplySender> {
    sequencer_with_pending(task, 1)
}

/// Like `sequencer_with_a_pending_change_set`, with `records` records in the pending change set.
fn sequencer_with_pending(task: &mut SequencerTask, records: usize) -> Sequencer<ReplySender> {
    sequencer_with_creates(task, (0..records).map(|record| create(&format!("A{record}"))).collect())
}

fn sequencer_with_creates(
    task: &mut SequencerTask,
    creates: Vec<Command>,
) -> Sequencer<ReplySender> {
    let mut sequencer =
        Sequencer::new(Replica::new(1, 0), 0, KnownKeys::new(1, 0), Arc::new(SingleThread));
    task.handle_blank_entry(&mut sequencer, 1, Some(own_blank(1, 1))).expect("a blank");
    sequencer.begin_batch(DecisionContext::at(UnixMs(1)));
    for (chunk, reply) in chunks_of(&CommandList::new(creates), Some(ShardIndex(0)), |_, _| true) {
        sequencer.submit(chunk, reply);
    }
    sequencer.decide().expect("the commands are decided");
    sequencer.end_batch(true);
    assert_eq!((sequencer.deciding(), sequencer.pending()), (true, 1));
    sequencer
}

#[tokio::test]
async fn slow_commits_delay_expiry_and_hold_it_while_a_payment_may_wait_in_a_backlog() {
    let mut task = task();
    let sequencer = sequencer_with_a_pending_change_set(&mut task);
    task.group.has_current_config.store(true, Ordering::Release);
    task.group.health().has_slow_commits = true;
    let policy = Some(ExpiryPolicy { held_until: None, outage_hold_ms_max: 1 });
    assert!(task.record_serving(&sequencer, policy) >= Some(5_000));

    let backlog = CommandList::new(vec![create("B"); task.events_max + 1]);
    task.group.mailbox.put(ShardIndex(0), &backlog);
    assert_eq!(task.record_serving(&sequencer, policy), None);
}

#[tokio::test]
async fn expiry_is_held_by_blocked_commits_and_not_by_those_that_only_miss_a_short_timeout() {
    let mut task = task();
    let sequencer = sequencer_with_a_pending_change_set(&mut task);
    task.group.has_current_config.store(true, Ordering::Release);
    let policy = Some(ExpiryPolicy { held_until: None, outage_hold_ms_max: 1 });
    task.group.health().reported_block = Some(CommitBlock::Disks);
    assert!(task.record_serving(&sequencer, policy).is_some());

    // With a long request timeout, the status reports no block although commits are blocked.
    task.group.health().reported_block = None;
    task.group.health().commit_block = Some((CommitBlock::Disks, Instant::now()));
    assert_eq!(task.record_serving(&sequencer, policy), None);
}

#[tokio::test]
async fn another_blank_entry_of_the_same_term_keeps_pending_change_sets() {
    let mut task = task();
    let mut sequencer = sequencer_with_a_pending_change_set(&mut task);
    task.handle_blank_entry(&mut sequencer, 2, Some(own_blank(1, 2))).expect("a blank");
    assert_eq!(
        (sequencer.deciding(), sequencer.pending(), sequencer.applied_index()),
        (true, 1, 2)
    );
}

#[tokio::test]
async fn an_own_blank_entry_of_a_later_term_aborts_pending_change_sets() {
    let mut task = task();
    let mut sequencer = sequencer_with_a_pending_change_set(&mut task);
    task.handle_blank_entry(&mut sequencer, 2, Some(own_blank(2, 2))).expect("a blank");
    assert_eq!((sequencer.deciding(), sequencer.pending()), (true, 0));
}

#[tokio::test]
async fn another_nodes_blank_entry_aborts_pending_change_sets_and_the_write_session() {
    let mut task = task();
    let mut sequencer = sequencer_with_a_pending_change_set(&mut task);
    task.handle_blank_entry(&mut sequencer, 2, None).expect("a blank");
    assert_eq!((sequencer.deciding(), sequencer.pending()), (false, 0));
    // That ended this node's leadership, so its next blank entry starts a new write session.
    task.handle_blank_entry(&mut sequencer, 3, Some(own_blank(1, 3))).expect("a blank");
    assert!(sequencer.deciding());
}

/// The bytes of the only proposal among the sequencer's actions.
fn proposed(sequencer: &mut Sequencer<ReplySender>) -> Bytes {
    let mut actions = Vec::new();
    sequencer.take_actions(&mut actions);
    let proposed = actions.into_iter().find_map(|action| match action {
        SequencerAction::Propose { bytes, .. } => Some(bytes),
        _ => None,
    });
    proposed.expect("a proposal")
}

#[tokio::test]
async fn the_read_view_is_current_before_a_write_session_is_announced() {
    const PROMOTIONS: usize = 20_000;
    let mut before = sequencer_with_pending(&mut task(), PROMOTIONS);
    let bytes = proposed(&mut before);

    let mut task = task();
    let (group, read_view) = (task.group.clone(), task.context.read_view.clone());
    let reader = thread::spawn(move || {
        while group.leader_term().is_none() {
            thread::yield_now();
        }
        let last = PromotionId::new(&format!("A{}", PROMOTIONS - 1)).expect("an id");
        read_view.get(&last).is_some()
    });
    let mailbox = &task.group.mailbox;
    mailbox.push_log(LogEvent::ChangeSet { index: 1, bytes });
    let leader = Some(own_blank(1, 2));
    mailbox.push_log(LogEvent::Blank { index: 2, leader });
    while !reader.is_finished() {
        task.run_iteration().await;
    }
    assert!(reader.join().expect("the reader finishes"), "the read view was stale");
}

#[tokio::test]
async fn the_read_view_is_complete_up_to_its_index() {
    const PROMOTIONS: usize = 20_000;
    let mut before = sequencer_with_pending(&mut task(), PROMOTIONS);
    let bytes = proposed(&mut before);

    let mut task = task();
    let (group, read_view) = (task.group.clone(), task.context.read_view.clone());
    let reader = thread::spawn(move || {
        while group.read_view_index.load(Ordering::Acquire) == 0 {
            thread::yield_now();
        }
        read_view.count()
    });
    let mailbox = &task.group.mailbox;
    mailbox.push_log(LogEvent::ChangeSet { index: 1, bytes });
    while !reader.is_finished() {
        task.run_iteration().await;
    }
    assert_eq!(reader.join().expect("the reader finishes"), PROMOTIONS);
}

#[tokio::test]
async fn no_read_is_answered_early_while_the_read_view_lacks_a_revealed_entry() {
    let (_dir, groups) = crate::testing::groups();
    let group = groups.shards.clone();
    let mut task = SequencerTask { group: group.clone(), ..task() };
    let responder = EarlyResponder {
        read_view: task.context.read_view.clone(),
        policy: task.context.policy.clone(),
        clock: task.context.clock.clone(),
        lease: Lease::of(Timing::default()),
    };
    let read = Command::GetPromotion { promotion_id: PromotionId::new("A").expect("an id") };
    let is_answered = || responder.answer(&group, None, &read, &[]).is_some();
    let mut run_until_answered = async || {
        while !is_answered() {
            task.run_iteration().await;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let raft = groups.start(SALES_GROUP).await.expect("it starts");
    groups.lead_as_sole_voter(SALES_GROUP, true).await.unwrap();
    run_until_answered().await;

    // Raft commits an entry, but the sequencer does not run.
    let before = group.read_view_index.load(Ordering::Acquire);
    raft.write_blank().await.expect("it is committed");
    while group.revealed_index.load(Ordering::Acquire) <= before {
        tokio::task::yield_now().await;
    }
    assert!(!is_answered());
    run_until_answered().await;
    assert!(group.read_view_index.load(Ordering::Acquire) > before);
}

#[tokio::test]
async fn a_stale_read_reports_no_entry_that_the_read_view_lacks() {
    let (_dir, groups) = crate::testing::groups();
    groups.start(SALES_GROUP).await.expect("it starts");
    groups.shards.read_view_index.store(4, Ordering::Release);
    let applied = &groups.shards.applied;
    applied.send_if_modified(|index| std::mem::replace(index, 5) != 5);
    let context = task().context;
    let reads = crate::operation::across_nodes::stale_reads::ReplicaReads {
        groups,
        read_view: context.read_view,
        clock: context.clock,
    };
    let read = reads.local_stale_read(&PromotionId::new("A").expect("an id"));
    assert_eq!(read.expect("a replica").applied_index, 4);
}

#[tokio::test]
async fn commands_wait_for_half_of_the_uncommitted_changes_or_for_a_commit() {
    let mut task = task();
    let mut sequencer = sequencer_with_pending(&mut task, 20);
    let deadline = Instant::now() + Duration::from_mins(1);
    let execute = |number: usize| {
        let mailbox = task.group.mailbox.clone();
        let command = create(&format!("B{number}"));
        let list = CommandList::new([command]);
        spawn(async move { mailbox.execute(ShardIndex(0), &list, deadline).await })
    };
    let callers: Vec<_> = (0..9).map(execute).collect();
    while task.group.mailbox.depth() < callers.len() {
        tokio::task::yield_now().await;
    }
    assert!(!task.should_run_batch(&sequencer));
    let tenth = execute(9);
    while task.group.mailbox.depth() == callers.len() {
        tokio::task::yield_now().await;
    }
    assert!(task.should_run_batch(&sequencer));
    // Once nothing is pending, one queued command is enough.
    while task.group.mailbox.depth() > 1 {
        task.group.mailbox.take_commands();
    }
    assert!(!task.should_run_batch(&sequencer));
    let proposed = proposed(&mut sequencer);
    sequencer.handle_change_sets(&[(2, proposed)]).expect("its own change set");
    assert!(task.should_run_batch(&sequencer));
    // Commands that were taken from the mailbox and dropped get a refusal. The last one is still
    // queued.
    for caller in callers {
        caller.await.expect("a task");
    }
    tenth.abort();
}

#[tokio::test]
async fn a_batch_takes_one_search_and_all_other_queued_commands() {
    let mut task = task();
    let mut sequencer = sequencer_with_a_pending_change_set(&mut task);
    let search = || {
        Command::FindOrders(Box::new(OrderSearch {
            filter: OrderFilter::default(),
            after: None,
            from: None,
            wanted: 1,
        }))
    };
    let mailbox = task.group.mailbox.clone();
    for command in [search(), search(), create("B"), search(), create("C")] {
        mailbox.submit(ShardIndex(0), &CommandList::new([command]));
    }
    for left in [2, 1, 0] {
        assert!(!mailbox.idle());
        task.run_batch(&mut sequencer).expect("a batch");
        assert_eq!(mailbox.depth(), left);
    }
    assert!(mailbox.idle());
}

#[tokio::test]
async fn no_grab_is_refused_early_while_the_actors_decide_earlier_commands() {
    fn holds_back_refusals(mailbox: &Mailbox) -> bool {
        let order_id = qiang_engine::OrderId::new("o-1").unwrap();
        mailbox.overtaken_by(&order_id).is_none()
    }

    /// Each time the actors run a job, records whether the mailbox holds back early refusals.
    struct Probe(Mailbox, std::sync::Mutex<Vec<bool>>);

    impl std::fmt::Debug for Probe {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("Probe")
        }
    }

    impl Executor for Probe {
        fn threads(&self) -> usize {
            1
        }

        fn run(&self, job: Arc<dyn Job>, extra_threads: usize) {
            SingleThread.run(job, extra_threads);
            self.1.lock().unwrap().push(holds_back_refusals(&self.0));
        }
    }

    let mut task = task();
    let mailbox = task.group.mailbox.clone();
    let probe = Arc::new(Probe(mailbox.clone(), std::sync::Mutex::default()));
    let mut sequencer = Sequencer::new(Replica::new(1, 0), 0, KnownKeys::new(1, 0), probe.clone());
    task.handle_blank_entry(&mut sequencer, 1, Some(own_blank(1, 1))).unwrap();
    probe.1.lock().unwrap().clear();
    mailbox.put(ShardIndex(0), &CommandList::new([create("A")]));
    task.run_batch(&mut sequencer).unwrap();
    // The three jobs find the shards, decide the commands and end the batch.
    assert_eq!(*probe.1.lock().unwrap(), [true; 3]);
    assert!(!holds_back_refusals(&mailbox));
}

/// A task whose mailbox has entry 1, which creates the promotion `A0`.
fn task_with_a_queued_promotion() -> SequencerTask {
    let bytes = proposed(&mut sequencer_with_pending(&mut task(), 1));
    let task = task();
    task.group.mailbox.push_log(LogEvent::ChangeSet { index: 1, bytes });
    task
}

/// Stalls the handling of `event` by locking the read view. Returns the applied index that another
/// task of the runtime sees meanwhile.
async fn applied_index_during(event: LogEvent) -> u64 {
    let mut task = task_with_a_queued_promotion();
    task.run_iteration().await;
    let (group, read_view) = (task.group.clone(), task.context.read_view.clone());
    group.mailbox.push_log(event);
    let (sender, seen) = std::sync::mpsc::channel();
    let stalled = read_view.with_promotion(&PromotionId::new("A0").unwrap(), |_| {
        let iteration = spawn(async move {
            spawn(async move { sender.send(*group.applied.borrow()) });
            task.run_iteration().await
        });
        (iteration, seen.recv_timeout(Duration::from_secs(20)))
    });
    let (iteration, applied) = stalled.expect("the promotion is published");
    iteration.await.unwrap();
    assert_eq!(read_view.count(), 0);
    applied.expect("the sequencer does not block the runtime")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn other_tasks_run_and_see_the_old_index_while_a_snapshot_is_published() {
    let replica = Box::new(Replica::new(usize::from(SHARDS), 0));
    let snapshot = LogEvent::Snapshot { index: 9, replica };
    assert_eq!(applied_index_during(snapshot).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn other_tasks_run_and_see_an_empty_state_during_a_reset() {
    assert_eq!(applied_index_during(LogEvent::Reset).await, 0);
}

#[tokio::test]
async fn readers_keep_the_old_state_while_the_shards_make_room_for_a_snapshot() {
    let mut task = task_with_a_queued_promotion();
    task.run_iteration().await;
    let group = task.group.clone();
    let digests = || -> Vec<_> {
        let statuses = group.statuses(Duration::ZERO);
        statuses.map(|status| status.digest).collect()
    };
    let before = digests();
    tokio::join!(biased; group.sites.unload(), task.run_iteration());
    task.run_iteration().await;
    let mut shards = task.sequencer.as_ref().unwrap().replica().shards();
    assert!(shards.all(|shard| shard.promotion_count() == 0));
    assert_eq!(task.context.read_view.count(), 1);
    assert_eq!(*group.applied.borrow(), 1);
    assert_eq!(digests(), before);

    drop(shards);
    let replica = Box::new(Replica::new(usize::from(SHARDS), 0));
    group.sites.deliver_snapshot(None, 9, replica);
    task.run_iteration().await;
    assert_eq!(task.context.read_view.count(), 0);
    assert_eq!(*group.applied.borrow(), 9);
}

/// A task that has applied the pools `hall` and `yard`, and these members with one pool each.
async fn task_with_members(members: &[(&str, &str)]) -> SequencerTask {
    let mut creates = vec![create("hall"), create("yard")];
    creates.extend(members.iter().map(|(id, pool)| Command::CreatePromotion {
        promotion_id: id.parse().unwrap(),
        quantity: 1,
        terms: Box::new(Terms { pools: vec![pool.parse().unwrap()], ..Terms::default() }),
    }));
    let bytes = proposed(&mut sequencer_with_creates(&mut task(), creates));

    let mut task = task();
    task.group.mailbox.push_log(LogEvent::ChangeSet { index: 1, bytes });
    task.run_iteration().await;
    task
}

#[tokio::test]
async fn a_snapshot_replaces_the_members_of_pools_and_a_reset_removes_them() {
    let mut task = task_with_members(&[("gone", "hall"), ("moved", "hall")]).await;
    let read_view = task.context.read_view.clone();
    let members = |pool: &str| -> Vec<String> {
        let ids = read_view.members_of(&[pool.parse().unwrap()].into(), None, 9);
        ids.iter().map(ToString::to_string).collect()
    };
    assert_eq!(members("hall"), ["gone", "moved"]);

    let later = task_with_members(&[("moved", "yard"), ("new", "hall")]).await;
    let replica = Box::new(later.sequencer.as_ref().unwrap().replica().clone());
    task.group.mailbox.push_log(LogEvent::Snapshot { index: 9, replica });
    task.run_iteration().await;
    assert_eq!(members("hall"), ["new"]);
    assert_eq!(members("yard"), ["moved"]);

    task.group.mailbox.push_log(LogEvent::Reset);
    task.run_iteration().await;
    assert!(members("hall").is_empty());
}

#[tokio::test]
async fn an_entry_just_before_a_reset_does_not_stay_in_the_read_view() {
    let mut task = task_with_a_queued_promotion();
    task.group.mailbox.push_log(LogEvent::Reset);
    task.run_iteration().await;
    assert_eq!(task.context.read_view.count(), 0);
}

#[tokio::test]
async fn a_visitor_of_the_read_view_does_not_block_a_writer() {
    let mut task = task_with_a_queued_promotion();
    task.run_iteration().await;
    let read_view = &task.context.read_view;
    let (sender, cleared) = std::sync::mpsc::channel();
    read_view.for_each(|_| {
        let (read_view, sender) = (read_view.clone(), sender.clone());
        thread::spawn(move || {
            read_view.clear();
            sender.send(())
        });
        cleared.recv_timeout(Duration::from_secs(20)).unwrap();
    });
    assert_eq!(read_view.count(), 0);
}
