//! Tests that every command gets exactly one result, even if its reply handle is dropped.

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

/// Commands in a full chunk.
const FULL: usize = qiang_engine::limits::CHUNK_COMMANDS_MAX;

fn replies(list: &Arc<CommandList>) -> Vec<ReplySender> {
    chunks_of(list, None, |_, _| true).map(|(_, reply)| reply).collect()
}

#[tokio::test]
async fn chunks_keep_the_order_of_the_commands_and_get_their_replies_in_any_order() {
    let list = CommandList::new(gets(2 * FULL + 2));
    let (chunks, mut replies): (Vec<_>, Vec<_>) =
        chunks_of(&list, Some(ShardIndex(3)), |_, _| true).unzip();
    let commands: Vec<&[Command]> = chunks.iter().map(CommandChunk::commands).collect();
    assert_eq!(commands, gets(2 * FULL + 2).chunks(FULL).collect::<Vec<_>>());
    let last = [Err(Refusal::Unavailable), OVERLOADED];
    replies.pop().expect("three").send(last.iter().cloned().collect());
    // The second chunk is dropped without a reply.
    replies.truncate(1);
    replies.pop().expect("one").refuse(&Refusal::Overloaded);
    let outcomes = list.results(Instant::now() + SOON).await;
    let expected = [&[OVERLOADED; FULL][..], &[UNKNOWN; FULL], &last].concat();
    assert_eq!(outcomes.as_slice(), expected);
}

#[test]
fn a_chunk_ends_after_a_command_that_may_write_a_promotions_terms() {
    let mut commands = gets(4);
    let promotion_id = PromotionId::new("P").expect("an id");
    commands.insert(1, Command::EndPromotion { promotion_id });
    let list = CommandList::new(commands);
    let chunks = chunks_of(&list, None, |_, _| true).map(|(chunk, _)| chunk.positions());
    assert_eq!(chunks.collect::<Vec<_>>(), [0..2, 2..5]);
}

#[tokio::test]
async fn a_caller_that_times_out_gets_the_results_so_far() {
    let list = CommandList::new(gets(FULL + 1));
    let mut replies = replies(&list);
    let late = replies.pop().expect("two");
    replies.pop().expect("one").refuse(&Refusal::Overloaded);
    let outcomes = list.results(Instant::now()).await;
    assert_eq!(outcomes.as_slice(), [&[OVERLOADED; FULL][..], &[UNKNOWN]].concat());
    late.refuse(&Refusal::Overloaded);
}

#[tokio::test]
async fn a_callback_gets_all_results_once() {
    let (sender, receiver) = oneshot::channel();
    let list = CommandList::with_callback(PerCommand::from_vec(gets(FULL + 1)), |_, outcomes| {
        sender.send(outcomes).expect("the test is waiting");
    });
    drop(replies(&list));
    let outcomes = receiver.await.expect("results");
    assert_eq!(outcomes.as_slice(), [UNKNOWN; FULL + 1]);
}
