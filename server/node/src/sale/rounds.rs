//! Executes a batch of grabs, confirms and cancels in request order. A settle counts as a confirm.
//!
//! The node passes a list of commands to the leader in order, but a command can fail while a later
//! one succeeds. This happens if a full mailbox refuses some chunks of the list, if a follower
//! forwards a long list in pieces and one piece fails, or if the leader changes.
//!
//! So a batch is sent in *rounds*, and each round waits for the results of the previous one. For
//! each order, a round holds its grabs, followed by at most one confirm or cancel. If the grab
//! fails, the confirm or cancel finds no order and changes nothing, so resending it is safe. The
//! exception is a cancel with `promotion_ids`, which takes effect even before its order exists.
//!
//! Invariant: a confirm or cancel gets `order_not_found` only if every earlier request for its
//! order has a final result, and the order did not exist after them.

use std::iter::zip;

use foldhash::{HashMap, HashMapExt, HashSet, HashSetExt};
use qiang_api::limits::BATCH_GRABS_MAX;
use qiang_engine::command::Code;
use qiang_engine::{Command, OrderId, Refusal};
use qiang_raft::{CommandResult, ListKind};
use tokio::time::{Instant, timeout_at};

use super::{Sale, is_grab};

/// Maximum number of confirms and cancels in flight, over all batches on this node. It bounds the
/// memory of their results, each of which is a whole order.
pub(super) const CLOSING_REQUESTS_MAX: usize = 4 * BATCH_GRABS_MAX;

impl Sale {
    /// Executes the admitted requests of a mixed batch, and returns one result for each.
    pub(super) async fn execute_mixed(&self, requests: Vec<Command>) -> Vec<CommandResult> {
        let node = self.service.node();
        let deadline = self.service.deadline();
        let send = |commands: Vec<Command>| async move {
            // Do not send commands after the deadline, because their outcome would be unknown.
            if Instant::now() >= deadline {
                return vec![Err(Refusal::Unavailable); commands.len()];
            }
            node.execute(ListKind::Batch, commands, deadline).await.into_vec()
        };

        let closing = requests.iter().filter(|request| !is_grab(request)).count();
        let closing = u32::try_from(closing).expect("a batch is limited in size");
        let permits = self.closing_requests.acquire_many(closing);
        match timeout_at(deadline, permits).await {
            Ok(_permits) => execute_in_rounds(requests, send).await,
            Err(_) => vec![Err(Refusal::Unavailable); requests.len()],
        }
    }
}

fn order_of(request: &Command) -> &OrderId {
    request.order_id().expect("a batch has only requests about orders")
}

/// The positions of the confirms and cancels whose order has no earlier grab in the batch.
pub(super) fn independent_of_grabs(requests: &[Command]) -> Vec<usize> {
    let mut grabbed = HashSet::new();
    let mut positions = Vec::new();
    for (position, request) in requests.iter().enumerate() {
        if is_grab(request) {
            grabbed.insert(order_of(request));
        } else if !grabbed.contains(order_of(request)) {
            positions.push(position);
        }
    }
    positions
}

/// Maps an order to the temporary refusal that one of its requests got. The client will retry that
/// request, so later requests for the same order must not be executed before the retry.
type Unresolved<'a> = HashMap<&'a OrderId, Refusal>;

/// Executes the requests. `send` executes a list of commands, possibly out of order.
async fn execute_in_rounds<F: Future<Output = Vec<CommandResult>>>(
    requests: Vec<Command>,
    send: impl Fn(Vec<Command>) -> F,
) -> Vec<CommandResult> {
    // If no request depends on another, none is sent again. So they need not be kept.
    let round = first_round(&requests);
    if round.len() == requests.len() && !round.is_empty() && !round.iter().any(is_grab) {
        return send(requests).await;
    }

    let mut unresolved = Unresolved::new();
    let mut results = execute_round(round, &mut unresolved, &send).await;
    while results.len() < requests.len() {
        let round = first_round(&requests[results.len()..]);
        results.extend(execute_round(round, &mut unresolved, &send).await);
    }
    results
}

/// The longest prefix in which no request follows a confirm or cancel of the same order. A grab
/// with `replace` counts like those, because its order may exist. Among themselves, such grabs are
/// ordered by their revisions.
fn first_round(requests: &[Command]) -> &[Command] {
    if requests.iter().all(is_grab) {
        return requests;
    }

    let mut closed = HashSet::with_capacity(requests.len());
    for (position, request) in requests.iter().enumerate() {
        let was_closed = if !is_grab(request) || request.states_items() {
            !closed.insert(order_of(request))
        } else {
            closed.contains(order_of(request))
        };
        if was_closed {
            return &requests[..position];
        }
    }
    requests
}

async fn execute_round<'a, F: Future<Output = Vec<CommandResult>>>(
    round: &'a [Command],
    unresolved: &mut Unresolved<'a>,
    send: &impl Fn(Vec<Command>) -> F,
) -> Vec<CommandResult> {
    let mut results = send_unblocked(round, unresolved, send).await;
    let to_resend = review_round(round, &mut results, unresolved);
    send_positions(round, &to_resend, &mut results, send).await;

    for (request, result) in zip(round, &results) {
        note_if_unresolved(request, result, unresolved);
    }
    results
}

/// Sends the requests whose orders are not unresolved, and returns a result for every request.
async fn send_unblocked<F: Future<Output = Vec<CommandResult>>>(
    round: &[Command],
    unresolved: &Unresolved<'_>,
    send: &impl Fn(Vec<Command>) -> F,
) -> Vec<CommandResult> {
    if unresolved.is_empty() && !round.is_empty() {
        return send(round.to_vec()).await;
    }

    let mut results = vec![Err(Refusal::OutcomeUnknown); round.len()];
    let mut to_send = Vec::with_capacity(round.len());
    for (position, request) in round.iter().enumerate() {
        match unresolved.get(order_of(request)) {
            Some(refusal) => results[position] = Err(refusal.clone()),
            None => to_send.push(position),
        }
    }

    send_positions(round, &to_send, &mut results, send).await;
    results
}

/// Sends the requests at `positions` and stores their results.
async fn send_positions<F: Future<Output = Vec<CommandResult>>>(
    round: &[Command],
    positions: &[usize],
    results: &mut [CommandResult],
    send: &impl Fn(Vec<Command>) -> F,
) {
    if positions.is_empty() {
        return;
    }

    let commands = positions.iter().map(|at| round[*at].clone()).collect();
    let outcomes = send(commands).await;
    for (position, outcome) in zip(positions, outcomes) {
        results[*position] = outcome;
    }
}

/// Returns the positions of the confirms and cancels that must be sent again. A confirm or cancel
/// may have found no order because its grab failed temporarily. Its result is then replaced by the
/// grab's refusal.
fn review_round<'a>(
    round: &'a [Command],
    results: &mut [CommandResult],
    unresolved: &mut Unresolved<'a>,
) -> Vec<usize> {
    let has_grabs = round.iter().any(is_grab);
    let is_order_missing =
        |(request, result): (&Command, _)| !is_grab(request) && found_no_order(result);
    // Hashing every order id is costly, and only a missing order needs the granted ones.
    let needs_granted = zip(round, &*results).any(is_order_missing);

    let mut granted = HashSet::new();
    let mut to_resend = Vec::new();
    for (position, (request, result)) in zip(round, results).enumerate() {
        let order_id = order_of(request);
        if is_grab(request) {
            if needs_granted && result.is_ok() {
                granted.insert(order_id);
            }
            note_if_unresolved(request, result, unresolved);
            continue;
        }

        let found_no_order = found_no_order(result);
        // The mailbox has extra capacity for lists that contain no grabs. So a confirm or cancel
        // that was refused together with grabs may succeed when resent without them.
        let was_shed_with_grabs = has_grabs && *result == Err(Refusal::Overloaded);

        if let Some(refusal) = unresolved.get(order_id) {
            if found_no_order {
                *result = Err(refusal.clone());
            }
        } else if was_shed_with_grabs || found_no_order && granted.contains(order_id) {
            to_resend.push(position);
        }
    }

    to_resend
}

/// Whether a confirm or cancel was rejected because its order did not exist. A cancel with
/// `promotion_ids` reports this differently. It tries to store the cancellation in advance, and can
/// then fail with `PromotionNotFound` or `ShardFull`.
fn found_no_order(result: &CommandResult) -> bool {
    let Err(Refusal::Rejected(rejection)) = result else {
        return false;
    };
    matches!(rejection.code, Code::OrderNotFound | Code::PromotionNotFound | Code::ShardFull)
}

fn note_if_unresolved<'a>(
    request: &'a Command,
    result: &CommandResult,
    unresolved: &mut Unresolved<'a>,
) {
    let is_temporary = |refusal: &Refusal| match refusal {
        Refusal::Rejected(rejection) => matches!(rejection.code, Code::MemoryFull | Code::DiskFull),
        Refusal::Overloaded | Refusal::Unavailable | Refusal::OutcomeUnknown => true,
    };

    if let Err(refusal) = result
        && is_temporary(refusal)
    {
        unresolved.entry(order_of(request)).or_insert_with(|| refusal.clone());
    }
}

#[cfg(test)]
mod tests;
