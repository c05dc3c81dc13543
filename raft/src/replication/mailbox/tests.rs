//! Tests that the sequencer is always woken, and only once for commands that arrive together on one
//! thread. Also tests the queue's limits, and which commands an early refusal may overtake.

use std::future::poll_fn;
use std::sync::atomic::AtomicBool;
use std::task::Poll;
use std::time::Duration;

use qiang_engine::command::{Grab, sum_items};
use qiang_engine::limits::CHUNK_COMMANDS_MAX;
use qiang_engine::order::ReturnReason;
use qiang_engine::promotion::Channel;
use qiang_engine::{Command, OrderId, Pin, PromotionId};

use super::*;
use crate::base::runtime::spawn;

const SOON: Duration = Duration::from_secs(5);

fn get(id: &str) -> Command {
    Command::GetPromotion { promotion_id: PromotionId::new(id).expect("an id") }
}

async fn execute(mailbox: Mailbox, id: &'static str) -> PerCommand<CommandResult> {
    let deadline = Instant::now() + SOON;
    let list = CommandList::new([get(id)]);
    mailbox.execute(ShardIndex(0), &list, deadline).await
}

/// Refuses all queued commands and returns their number.
fn refuse_all(mailbox: &Mailbox) -> usize {
    let next = std::iter::from_fn(|| mailbox.take_commands());
    let refuse = |(chunk, reply): (CommandChunk, ReplySender)| {
        reply.refuse(&Refusal::Unavailable);
        chunk.commands().len()
    };
    next.map(refuse).sum()
}

#[tokio::test]
async fn commands_that_arrive_together_wake_the_sequencer_once() {
    let mailbox = Mailbox::new();
    let callers = ["A", "B", "C"].map(|id| spawn(execute(mailbox.clone(), id)));
    mailbox.wakeup().await;
    assert_eq!(refuse_all(&mailbox), 3);
    for answer in callers {
        let outcomes = answer.await.expect("a task");
        assert_eq!(outcomes[0], Err(Refusal::Unavailable));
    }
    let again = tokio::time::timeout(Duration::from_millis(20), mailbox.wakeup());
    assert!(again.await.is_err(), "there is no second wake-up");
    // A later command triggers a new wake-up.
    let later = spawn(execute(mailbox.clone(), "D"));
    mailbox.wakeup().await;
    assert_eq!(refuse_all(&mailbox), 1);
    later.await.expect("a task");
}

#[tokio::test]
async fn a_cancelled_caller_still_wakes_the_sequencer() {
    let mailbox = Mailbox::new();
    let mut asking = Box::pin(execute(mailbox.clone(), "A"));
    poll_fn(|context| {
        assert!(asking.as_mut().poll(context).is_pending());
        Poll::Ready(())
    })
    .await;
    // A second caller arrives meanwhile and relies on the first caller's wake-up.
    let other = spawn(execute(mailbox.clone(), "B"));
    tokio::task::yield_now().await;
    drop(asking);
    mailbox.wakeup().await;
    assert_eq!(refuse_all(&mailbox), 2);
    other.await.expect("a task");
}

#[test]
fn a_thread_does_not_wait_for_the_wake_up_of_another() {
    let mailbox = Mailbox::new();
    let runtime = |work: std::pin::Pin<Box<dyn Future<Output = ()> + Send>>| {
        std::thread::spawn(|| {
            let built = tokio::runtime::Builder::new_current_thread().enable_all().build();
            built.expect("a runtime").block_on(work);
        })
    };
    let (held, is_over) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    // This thread stalls right after it has queued its command.
    let (slow, at_it, end) = (mailbox.clone(), held.clone(), is_over.clone());
    let slow = runtime(Box::pin(async move {
        let asking = spawn(execute(slow.clone(), "A"));
        while slow.depth() == 0 {
            tokio::task::yield_now().await;
        }
        at_it.store(true, Ordering::Release);
        while !end.load(Ordering::Acquire) {
            std::thread::yield_now();
        }
        asking.await.expect("a task");
    }));
    while !held.load(Ordering::Acquire) {
        std::thread::yield_now();
    }
    let quick = mailbox.clone();
    let quick = runtime(Box::pin(async move {
        let asking = spawn(execute(quick.clone(), "B"));
        let wakeup = tokio::time::timeout(SOON, quick.wakeup()).await;
        assert!(wakeup.is_ok(), "waited for the wake-up of the stalled thread");
        assert_eq!(refuse_all(&quick), 2);
        asking.await.expect("a task");
    }));
    let quick = quick.join();
    is_over.store(true, Ordering::Release);
    slow.join().expect("the slow thread");
    quick.expect("the quick thread");
}

#[tokio::test]
async fn submitting_with_a_callback_wakes_the_sequencer() {
    let mailbox = Mailbox::new();
    let (tell, told) = tokio::sync::oneshot::channel();
    let list = CommandList::with_callback(
        PerCommand::from_vec(vec![get("A"), get("B")]),
        |_, outcomes| {
            tell.send(outcomes).expect("the test listens");
        },
    );
    mailbox.submit(ShardIndex(0), &list);
    mailbox.wakeup().await;
    assert_eq!(refuse_all(&mailbox), 2);
    let refused = Err(Refusal::Unavailable);
    assert_eq!(told.await.expect("answers").as_slice(), [refused.clone(), refused]);
}

#[tokio::test]
async fn commands_beyond_the_limit_are_refused_at_once_and_the_rest_is_queued() {
    let mailbox = Mailbox::new();
    let crowd = CommandList::new(vec![get("A"); MAILBOX_COMMANDS_MAX + CHUNK_COMMANDS_MAX]);
    mailbox.put(ShardIndex(0), &crowd);
    assert_eq!(mailbox.depth(), MAILBOX_COMMANDS_MAX);
    assert_eq!(execute(mailbox.clone(), "B").await[0], Err(Refusal::Overloaded));
    assert_eq!(refuse_all(&mailbox), MAILBOX_COMMANDS_MAX);
    assert_eq!(mailbox.depth(), 0);
    let outcomes = crowd.results(Instant::now() + SOON).await;
    let overloaded = |outcome: &&CommandResult| **outcome == Err(Refusal::Overloaded);
    assert_eq!(outcomes.iter().filter(overloaded).count(), CHUNK_COMMANDS_MAX);
    assert!(
        outcomes[..MAILBOX_COMMANDS_MAX]
            .iter()
            .all(|outcome| *outcome == Err(Refusal::Unavailable))
    );
}

#[tokio::test]
async fn a_full_mailbox_still_accepts_urgent_commands_and_order_lookups() {
    let mailbox = Mailbox::new();
    let submit = |command: Command, count| {
        let list = CommandList::new(vec![command; count]);
        mailbox.submit(ShardIndex(0), &list);
        list
    };
    submit(get("A"), MAILBOX_COMMANDS_MAX);
    let stop = Command::StopPromotion {
        promotion_id: PromotionId::new("A").expect("an id"),
        stopped: true,
    };
    let order =
        Command::GetOrder { order_id: OrderId::new("o-1").expect("an id"), promotion_hint: None };
    let (read, order, stop) = (submit(get("A"), 1), submit(order, 1), submit(stop, 1));
    assert_eq!(refuse_all(&mailbox), MAILBOX_COMMANDS_MAX + 2);
    let deadline = Instant::now() + SOON;
    assert_eq!(order.results(deadline).await[0], Err(Refusal::Unavailable));
    assert_eq!(read.results(deadline).await[0], Err(Refusal::Overloaded));
    assert_eq!(stop.results(deadline).await[0], Err(Refusal::Unavailable));
}

fn confirm(id: &str) -> Command {
    Command::Confirm {
        order_id: OrderId::new(id).expect("an id"),
        promotion_hint: None,
        payment: None,
    }
}

#[tokio::test]
async fn a_full_mailbox_still_takes_the_confirms_of_a_mixed_list() {
    let mailbox = Mailbox::new();
    let filler = vec![get("A"); MAILBOX_COMMANDS_MAX];
    mailbox.put(None, &CommandList::new(filler));
    let mixed = CommandList::new(vec![get("A"), confirm("o-1"), get("A"), confirm("o-2")]);
    mailbox.put(None, &mixed);
    assert_eq!(refuse_all(&mailbox), MAILBOX_COMMANDS_MAX + 2);
    let (shed, taken) = (Err(Refusal::Overloaded), Err(Refusal::Unavailable));
    let results = mixed.results(Instant::now() + SOON).await;
    assert_eq!(results[..], [shed.clone(), taken.clone(), shed, taken]);
}

#[test]
fn no_command_gets_between_the_chunks_of_a_list() {
    const CHUNKS: usize = 8;
    let mailbox = Mailbox::new();
    std::thread::scope(|scope| {
        for id in ["A", "B", "C", "D"] {
            let (mailbox, commands) = (&mailbox, vec![get(id); CHUNKS * CHUNK_COMMANDS_MAX]);
            let put = move |_| mailbox.put(None, &CommandList::new(commands.clone()));
            scope.spawn(move || (0..50).for_each(put));
        }
    });
    let taken = std::iter::from_fn(|| mailbox.take_commands());
    let taken: Vec<Command> = taken.map(|(chunk, _)| chunk.commands()[0].clone()).collect();
    assert_eq!(taken.len(), 4 * 50 * CHUNKS);
    for list in taken.chunks(CHUNKS) {
        assert!(list.iter().all(|command| *command == list[0]), "{list:?}");
    }
}

fn grab(id: &str) -> Command {
    Command::Grab(Grab::new(
        OrderId::new(id).expect("an id"),
        Pin::new("alice").expect("an id"),
        [192, 0, 2, 1].into(),
        Channel::App,
        sum_items([(PromotionId::new("A").expect("an id"), 1)]).expect("one unit"),
    ))
}

/// How many of these commands a refusal of the order `o-1` overtakes. The rule must be the same
/// while they are unsubmitted, queued and being decided, and must end when they are decided.
fn overtaken(commands: &[Command]) -> Option<u64> {
    let (mailbox, order_id) = (Mailbox::new(), OrderId::new("o-1").expect("an id"));
    mailbox.put(None, &CommandList::new(commands.to_vec()));
    let queued = mailbox.overtaken_by(&order_id);
    assert_eq!(undecided::may_overtake(&order_id, commands), queued.is_some());
    refuse_all(&mailbox);
    assert_eq!(mailbox.overtaken_by(&order_id), queued);
    mailbox.put(None, &CommandList::new([grab("later")]));
    mailbox.end_batch();
    assert_eq!(mailbox.overtaken_by(&order_id), Some(1));
    queued
}

#[test]
fn a_refusal_overtakes_other_grabs_and_confirms_and_reads() {
    assert_eq!(overtaken(&[grab("o-2"), confirm("o-3"), get("A")]), Some(3));
}

#[test]
fn a_refusal_does_not_overtake_an_earlier_attempt_of_its_grab() {
    assert_eq!(overtaken(&[grab("o-1"), grab("o-2")]), None);
}

#[test]
fn a_refusal_does_not_overtake_a_grab_that_may_join_a_waiting_list() {
    let Command::Grab(mut joins) = grab("o-2") else { unreachable!("a grab") };
    joins.wait = true;
    assert_eq!(overtaken(&[Command::Grab(joins)]), None);
}

#[test]
fn a_refusal_does_not_overtake_a_cancel() {
    let cancel = Command::Cancel {
        order_id: OrderId::new("o-2").expect("an id"),
        reason: ReturnReason::User,
        refund: false,
        promotion_ids: Vec::new(),
        promotion_hint: None,
        scope: None,
    };
    assert_eq!(overtaken(&[cancel, grab("o-3")]), None);
}
