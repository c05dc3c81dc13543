//! Transactions. After `MULTI`, a session only queues commands. `EXEC` sends all sale commands to
//! the leader as one list. The leader executes the list without other commands in between.
//!
//! Invariant: a transaction that is discarded, aborted or never executed changes nothing.

use std::time::Instant;

use qiang_api::Problem;
use qiang_engine::command::CommandResult;
use qiang_engine::{Command, Refusal};
use qiang_raft::CONTIGUOUS_COMMANDS_MAX;

use super::reply::Replies;
use super::sale::{RedisFormat, SaleCommand};
use crate::sale::{Failure, SaleList};
use crate::serving::ServerContext;

/// Maximum size of the queued arguments. It is enough for a full transaction of `EVAL` calls, each
/// with the text of the published script.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// Once the reply to `EXEC` exceeds this size, the remaining non-sale commands are not executed.
/// Some of them, such as `CLIENT GETNAME`, can have very long replies. Sale commands are always
/// executed, because the limit on their number already bounds their replies.
pub(super) const REPLY_BYTES_MAX: usize = 16 << 20;

/// The memory overhead of each queued argument. It counts towards `QUEUED_BYTES_MAX`.
const ARG_OVERHEAD_BYTES: usize = size_of::<Vec<u8>>();

/// The commands that a session has queued since `MULTI`.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    queued: Vec<Vec<Vec<u8>>>,
    bytes: usize,
    /// The number of queued commands. A sale command counts once per engine command that it needs.
    commands: usize,
    /// Whether a command could not be queued. `EXEC` then discards the transaction.
    is_aborted: bool,
}

impl Transaction {
    /// Queues a command and replies. `sale` is the parsed command, if it is a sale command. `EXEC`
    /// parses it again, because the token may be revoked in the meantime.
    pub(super) fn queue(
        &mut self,
        args: &[&[u8]],
        sale: Option<&SaleCommand>,
        replies: &mut Replies,
    ) {
        self.commands += match sale {
            Some(SaleCommand::Single(Err(problem), _)) if matches!(problem.status(), 401 | 403) => {
                self.abort();
                return replies.problem(problem);
            }
            Some(SaleCommand::Counters(read, _)) => read.commands().count().max(1),
            Some(SaleCommand::Rollback(rollback, _)) => rollback.commands().len(),
            Some(SaleCommand::Single(..)) | None => 1,
        };

        self.bytes += args.iter().map(|arg| arg.len() + ARG_OVERHEAD_BYTES).sum::<usize>();
        if self.commands > CONTIGUOUS_COMMANDS_MAX || self.bytes > QUEUED_BYTES_MAX {
            self.abort();
            let detail = format!(
                "a transaction may have at most {CONTIGUOUS_COMMANDS_MAX} commands and {} MiB: split it, or use a pipeline without MULTI",
                QUEUED_BYTES_MAX >> 20
            );
            return replies.error("ERR", &detail);
        }

        if !self.is_aborted {
            self.queued.push(args.iter().map(|arg| arg.to_vec()).collect());
        }
        replies.simple("QUEUED");
    }

    /// Makes `EXEC` discard the transaction.
    pub(super) fn abort(&mut self) {
        self.is_aborted = true;
        self.queued = Vec::new();
    }

    /// The queued commands, or `None` if the transaction is aborted.
    pub(super) fn into_queued(self) -> Option<Vec<Vec<Vec<u8>>>> {
        (!self.is_aborted).then_some(self.queued)
    }
}

/// Executes sale commands in order, without other commands in between. Returns their replies.
///
/// # Errors
/// Admission control has refused the grabs, and nothing was executed.
pub(super) async fn execute(
    sales: Vec<SaleCommand>,
    context: &ServerContext,
) -> Result<Vec<Vec<u8>>, Problem> {
    let started = Instant::now();
    let service = &context.service;
    let commands = sales.iter().flat_map(commands_of).collect();
    let executed = context.sale.execute(SaleList::Transaction, commands).await;
    let completion = context.sale.completion(started, false);

    let mut results = executed.results.into_iter();
    let mut all_replies = Vec::with_capacity(sales.len());
    let mut scratch = Vec::new();
    for sale in sales {
        let mut replies = Replies::default();
        let mut write = |format: RedisFormat, outcome| {
            format.write(context, outcome, &completion, &mut scratch, &mut replies);
        };

        match sale {
            SaleCommand::Single(Err(problem), format) => {
                write(format, Err(Failure::Problem(problem)));
            }
            SaleCommand::Single(Ok(_), format) => {
                write(format, next(&mut results).map_err(Failure::Refused));
            }
            SaleCommand::Counters(read, format) => {
                let selected = read.select(&mut results, completion.now);
                write(format, selected.map_err(Failure::Problem));
            }
            SaleCommand::Rollback(rollback, format) => {
                let before = next(&mut results);
                let cancelled = next(&mut results);
                let released = rollback.finish(service, &before, cancelled).await;
                format.write_rollback(context, released, &completion, &mut replies);
            }
        }
        all_replies.push(replies.bytes);
    }

    // Fail only now, so that the loop above has counted each refused command in the metrics.
    if !executed.is_admitted {
        return Err(Failure::NotAdmitted.into());
    }
    Ok(all_replies)
}

fn commands_of(sale: &SaleCommand) -> Vec<Command> {
    match sale {
        SaleCommand::Single(command, _) => command.iter().cloned().collect(),
        SaleCommand::Counters(read, _) => read.commands().collect(),
        SaleCommand::Rollback(rollback, _) => rollback.commands().into(),
    }
}

fn next(results: &mut impl Iterator<Item = CommandResult>) -> CommandResult {
    results.next().unwrap_or(Err(Refusal::OutcomeUnknown))
}
