//! Books paid orders after a loss of data.
//!
//! Invariant: every step is idempotent. After a crash or a timeout, the client continues by
//! repeating the request.

use std::iter::zip;

use qiang_api::request::paid_orders_body::PaidOrders;
use qiang_engine::command::Recover;
use qiang_engine::{Answer, Command, Refusal, Rejection};
use qiang_raft::{ListKind, PerCommand};
use tokio::time::Instant;

use super::Service;

type Decided = Result<Answer, Rejection>;

impl Service {
    /// Expires the request's holds, and then checks or books its orders. Returns the result of each
    /// order's last step. `by` is the token's name for the audit trail.
    pub(crate) async fn book_paid_orders(
        &self,
        request: PaidOrders,
        by: Option<&str>,
    ) -> Result<Vec<Decided>, Refusal> {
        let deadline = self.deadline();
        if request.is_dry_run {
            let checks = request.orders.into_iter().map(Recover::Check);
            return self.recover(checks, by, deadline).await.map_err(|_| Refusal::Unavailable);
        }

        self.recover(request.expire.into_iter().map(Recover::Expire), by, deadline).await?;

        // Each round takes all unfinished orders one step further.
        let mut results: Vec<Decided> = vec![Ok(Answer::Done); request.orders.len()];
        let mut unfinished: Vec<usize> = (0..results.len()).collect();
        for _ in 0..Recover::BOOKING_STEPS_MAX {
            let steps = unfinished.iter().map(|at| Recover::Book(request.orders[*at].clone()));
            for (at, result) in zip(&unfinished, self.recover(steps, by, deadline).await?) {
                results[*at] = result;
            }

            unfinished.retain(|at| {
                matches!(&results[*at], Ok(Answer::Order(order)) if order.confirmed_at().is_none())
            });
        }

        // Another client has changed an order between two steps.
        if !unfinished.is_empty() {
            return Err(Refusal::OutcomeUnknown);
        }
        Ok(results)
    }

    /// Executes steps in their order. If one is not decided, others may have taken effect.
    async fn recover(
        &self,
        steps: impl Iterator<Item = Recover>,
        by: Option<&str>,
        deadline: Instant,
    ) -> Result<Vec<Decided>, Refusal> {
        let commands: PerCommand<Command> =
            steps.map(|step| Command::Recover(Box::new(step)).as_recovery(by)).collect();
        if commands.is_empty() {
            return Ok(Vec::new());
        }

        let results = self.node.execute(ListKind::Batch, commands, deadline).await;
        results
            .into_iter()
            .map(|result| match result {
                Ok(answer) => Ok(Ok(answer)),
                Err(Refusal::Rejected(rejection)) => Ok(Err(rejection)),
                Err(_) => Err(Refusal::OutcomeUnknown),
            })
            .collect()
    }
}
