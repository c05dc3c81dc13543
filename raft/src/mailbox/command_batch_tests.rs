//! Tests that every command gets exactly one result, even if its sender is dropped.

use std::time::Duration;

use qiang_engine::PromotionId;
use tokio::sync::oneshot;

use super::*;

const SOON: Duration = Duration::from_secs(5);
const UNKNOWN: CommandResult = Err(Refusal::OutcomeUnknown);
const OVERLOADED: CommandResult = Err(Refusal::Overloaded);

fn gets(count: usize) -> Vec<Command> {
    let get = |number: usize| Command::GetPromotion {
        promotion_id: PromotionId::new(&format!("P{number}")).expect("an id"),
    };
    (0..count).map(get).collect()
}

fn slice(batch: &Arc<CommandBatch>, slice_len: usize) -> Vec<CommandSlice> {
    CommandSlice::all(Place(3), batch, slice_len).collect()
}

#[tokio::test]
async fn commands_are_decided_in_order_and_answered_in_any_order() {
    let batch = CommandBatch::new(gets(5));
    let parts = slice(&batch, 2);
    let lengths: Vec<usize> = parts.iter().map(CommandSlice::len).collect();
    assert_eq!(lengths, [2, 2, 1]);
    let shown: Vec<Command> = parts
        .iter()
        .flat_map(CommandSlice::commands)
        .map(|(_, command)| command.clone())
        .collect();
    assert_eq!(shown, gets(5));
    let mut replies = Vec::new();
    for part in parts {
        part.decide(|place, command, reply| {
            assert_eq!(place, Place(3));
            assert_eq!(*command, gets(5)[replies.len()]);
            replies.push(reply);
            Ok::<(), ()>(())
        })
        .expect("nothing fails");
    }
    // Reply in reverse order, and drop one sender without a reply.
    while let Some(reply) = replies.pop() {
        if replies.len() != 2 {
            reply.send(OVERLOADED);
        }
    }
    let outcomes = batch.results(Instant::now() + SOON).await;
    let expected = [OVERLOADED, OVERLOADED, UNKNOWN, OVERLOADED, OVERLOADED];
    assert_eq!(outcomes.as_slice(), expected);
}

#[tokio::test]
async fn undecided_commands_still_get_a_result() {
    let batch = CommandBatch::new(gets(6));
    let mut parts = slice(&batch, 3);
    parts.pop().expect("two").refuse(&Refusal::Overloaded);
    let mut decided = 0;
    let failed = parts.pop().expect("one").decide(|_, _, reply| {
        reply.send(OVERLOADED);
        decided += 1;
        if decided == 2 {
            Err("it fails")
        } else {
            Ok(())
        }
    });
    assert_eq!(failed, Err("it fails"));
    let outcomes = batch.results(Instant::now() + SOON).await;
    let mut expected = vec![OVERLOADED; 6];
    expected[2] = UNKNOWN;
    assert_eq!(outcomes.as_slice(), expected);
}

#[tokio::test]
async fn a_caller_gets_the_partial_results_at_its_deadline() {
    let batch = CommandBatch::new(gets(2));
    let mut parts = slice(&batch, 1);
    let late = parts.pop().expect("two");
    parts.pop().expect("one").refuse(&Refusal::Overloaded);
    let outcomes = batch.results(Instant::now()).await;
    assert_eq!(outcomes.as_slice(), [OVERLOADED, UNKNOWN]);
    late.refuse(&Refusal::Overloaded);
}

#[tokio::test]
async fn the_callback_receives_all_results_once() {
    let (tell, told) = oneshot::channel();
    let batch = CommandBatch::with_callback(PerCommand::from_vec(gets(3)), |_, outcomes| {
        tell.send(outcomes).expect("the test listens");
    });
    drop(slice(&batch, 2));
    let outcomes = told.await.expect("answers");
    assert_eq!(outcomes.as_slice(), [UNKNOWN, UNKNOWN, UNKNOWN]);
}
