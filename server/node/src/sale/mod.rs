//! The one path of sale requests. A protocol only parses requests and encodes results. In between,
//! every request takes three steps:
//!
//! 1. `prepare` checks the permission, the peer protocol and the wait for a take-over, and
//!    marks the request for the audit trail.
//! 2. [`Sale::admit`] takes the permit for the grabs of its list. The node then executes the list:
//!    [`Sale::execute`] awaits the results, and a [`Pipeline`] gets them without a task.
//! 3. `finish` counts the result, redacts it, and logs a failure within a batch.
//!
//! Invariant: an executed request is finished once, unless its client has disconnected.

mod admission;
mod pipeline;
mod rounds;
mod take_over;

use std::iter::zip;
use std::time::Instant;

use qiang_api::Problem;
use qiang_api::request::sale_request::{Operation, SaleRequest};
use qiang_engine::command::OrderChange;
use qiang_engine::{Answer, Command, OrderId, Refusal, UnixMs, protocol};
use qiang_raft::{CommandResult, ListKind, PerCommand};
use tokio::sync::Semaphore;

use self::admission::AdmissionControl;
use crate::access_log::AccessLog;
use crate::access_log::request_trace::RequestTrace;
use crate::auth::{ClientIdentity, Denied, Intent, Permission};
use crate::metrics::{Latency, SaleMetrics};
use crate::service::Service;
use crate::timeline::Timeline;

pub use admission::GrabPermit;
pub use pipeline::{CompletedRequest, Pipeline, ReplyTo, Submission, SubmissionResults};

/// Executes the sale requests of a node.
pub struct Sale {
    service: Service,
    admission: AdmissionControl,
    /// One permit for each confirm or cancel of a running batch.
    closing_requests: Semaphore,
    pub(crate) metrics: SaleMetrics,
    timeline: Option<&'static Timeline>,
    access_log: Option<AccessLog>,
}

/// What a list of requests promises to its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SaleList {
    /// A list of one.
    Single,
    /// Grabs, confirms and cancels, in sequence for each order. An overloaded node still executes
    /// the confirms and cancels that follow no grab of their order.
    Mixed,
    /// No other client's change comes between the commands. An overloaded node refuses the whole
    /// list.
    Transaction,
}

/// Why a sale request has failed.
#[derive(Debug)]
pub enum Failure {
    /// The request is invalid or not allowed.
    Problem(Problem),
    /// The node has reached its limit of grabs in flight, so nothing was done.
    NotAdmitted,
    /// The node has tried to execute it.
    Refused(Refusal),
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Problem(problem) => problem,
            Failure::NotAdmitted => Problem::overloaded(
                "this node has reached its limit of grabs in flight; nothing was done",
            ),
            Failure::Refused(refusal) => refusal.into(),
        }
    }
}

/// The results of a list, in its order.
pub struct Executed {
    pub results: PerCommand<CommandResult>,
    /// If false, the commands that were not executed have the result `Overloaded`.
    pub is_admitted: bool,
}

/// When and for whom a request has completed. Many requests share one reading of the clocks.
#[derive(Clone, Copy)]
pub(crate) struct Completion {
    pub(crate) took: Latency,
    pub(crate) now: UnixMs,
    /// Only admins see the orders behind an `ip_limit`, which may belong to other buyers.
    pub(crate) to_admin: bool,
}

impl Sale {
    /// A sale path without a timeline and an access log.
    pub fn new(service: Service) -> Self {
        Sale {
            service,
            admission: AdmissionControl::default(),
            closing_requests: Semaphore::new(rounds::CLOSING_REQUESTS_MAX),
            metrics: SaleMetrics::default(),
            timeline: None,
            access_log: None,
        }
    }

    pub(crate) fn observed(mut self, timeline: &'static Timeline, log: Option<AccessLog>) -> Self {
        self.timeline = Some(timeline);
        self.access_log = log;
        self
    }

    /// Takes a list through all three steps, and passes each result to `encode`.
    ///
    /// # Errors
    /// 429 or 503 if the list is refused as a whole.
    pub(crate) async fn serve(
        &self,
        caller: &RequestTrace,
        started_at: Instant,
        list: SaleList,
        requests: PerCommand<SaleRequest>,
        mut encode: impl FnMut(Result<Answer, Problem>),
    ) -> Result<(), Problem> {
        // The libraries read `Retry-After`, which the results within a batch lack.
        if list != SaleList::Single {
            self.check_take_over(&caller.identity, caller.intent)?;
        }

        let mut order_ids = Vec::new();
        if self.access_log.is_some() && list != SaleList::Single {
            order_ids.extend(requests.iter().map(SaleRequest::order_id));
        }

        let mut commands = PerCommand::with_capacity(requests.len());
        let mut checked = PerCommand::with_capacity(requests.len());
        for mut request in requests {
            self.prepare(&caller.identity, caller.intent, &mut request.command);
            let queued = request.command.map(|command| commands.push(command));
            checked.push((request.operation, queued));
        }

        let Executed { results, is_admitted } = self.execute(list, commands).await;
        let fails_whole = !is_admitted && list != SaleList::Mixed;

        let completion = self.completion(started_at, caller.identity.may(Permission::Administer));
        let mut results = results.into_iter();
        for (position, (operation, queued)) in checked.into_iter().enumerate() {
            let outcome = match queued {
                _ if fails_whole => Err(Failure::NotAdmitted),
                Err(problem) => Err(Failure::Problem(problem)),
                Ok(()) => match results.next().expect("each command has a result") {
                    Err(Refusal::Overloaded) if !is_admitted => Err(Failure::NotAdmitted),
                    result => result.map_err(Failure::Refused),
                },
            };

            // Record every result, even if the list fails as a whole and none is encoded.
            let in_batch = order_ids.get(position).map(|id| (caller, id.as_ref()));
            let result = self.finish(operation, outcome, &completion, in_batch);
            if !fails_whole {
                encode(result);
            }
        }

        if fails_whole {
            return Err(Failure::NotAdmitted.into());
        }
        Ok(())
    }

    /// Replaces a command by its error if the client may not send it, or the cluster does not
    /// accept it yet.
    #[inline]
    pub(crate) fn prepare(
        &self,
        identity: &ClientIdentity,
        intent: Intent,
        parsed: &mut Result<Command, Problem>,
    ) {
        let Ok(command) = parsed else {
            return;
        };

        if let Err(denied) = authorize(identity, command) {
            *parsed = Err(denied.into());
        } else if let Err(problem) = self.check_take_over(identity, intent)
            && !command.is_read()
        {
            *parsed = Err(problem);
        } else if let Err(problem) = self.service.require_protocol(command.min_protocol_version()) {
            *parsed = Err(problem);
        } else if self.is_recovery(intent) && !command.is_read() {
            *command = command.clone().as_recovery(identity.name());
        } else if is_audited(command) {
            *command = command.clone().audited(identity.name());
        }
    }

    /// Whether the changes of a client that has passed [`Self::check_take_over`] are marked as
    /// recovered.
    #[inline]
    pub(crate) fn is_recovery(&self, intent: Intent) -> bool {
        intent == Intent::Recovery && self.service.node().protocol_version() >= protocol::RECOVERY
    }

    /// Admits and executes prepared commands. All share one deadline.
    pub async fn execute(&self, list: SaleList, commands: PerCommand<Command>) -> Executed {
        let grabs = commands.iter().filter(|command| is_grab(command)).count();
        let permit = if grabs > 0 { self.admit(grabs) } else { None };
        let is_admitted = grabs == 0 || permit.is_some();

        let node = self.service.node();
        let deadline = self.service.deadline();
        // The confirms and cancels of a transaction keep waiting, and so its grabs must wait too.
        let may_fail_fast = list != SaleList::Transaction || grabs == commands.len();

        let results = match list {
            _ if !is_admitted => self.shed_grabs(list, &commands).await,
            // A batch has one response, so a confirm that waited would hold up the grabs.
            _ if grabs > 0 && may_fail_fast && self.service.fails_fast() => {
                std::iter::repeat_n(Err(Refusal::Unavailable), commands.len()).collect()
            }
            SaleList::Mixed if grabs < commands.len() => {
                self.execute_mixed(commands.into_vec()).await.into()
            }
            SaleList::Transaction => node.execute(ListKind::Transaction, commands, deadline).await,
            _ => node.execute(ListKind::Batch, commands, deadline).await,
        };
        Executed { results, is_admitted }
    }

    /// Refuses the grabs of a list, and all commands that depend on them. Executes the others.
    async fn shed_grabs(&self, list: SaleList, commands: &[Command]) -> PerCommand<CommandResult> {
        let mut results: PerCommand<_> =
            std::iter::repeat_n(Err(Refusal::Overloaded), commands.len()).collect();
        if list == SaleList::Mixed {
            let positions = rounds::independent_of_grabs(commands);
            let others: Vec<_> = positions.iter().map(|at| commands[*at].clone()).collect();
            for (position, result) in zip(positions, self.execute_mixed(others).await) {
                results[position] = result;
            }
        }
        results
    }

    /// Reads the clocks for requests that complete now.
    pub(crate) fn completion(&self, started_at: Instant, to_admin: bool) -> Completion {
        Completion { took: started_at.elapsed().into(), now: self.service.now(), to_admin }
    }

    /// Records one result, and returns it as its client may see it. `in_batch` has the batch and
    /// the order of a request that has no line of its own in the access log.
    #[inline]
    pub(crate) fn finish(
        &self,
        operation: Operation,
        outcome: Result<Answer, Failure>,
        completion: &Completion,
        in_batch: Option<(&RequestTrace, Option<&OrderId>)>,
    ) -> Result<Answer, Problem> {
        let count = |code| self.metrics.on_result(operation, code, completion.took);
        match &outcome {
            // The item of a Redis script has joined a cart.
            Ok(Answer::Order(_)) if operation == Operation::Grab => count("granted"),
            Ok(answer) => count(success_label(answer)),
            Err(failure) if operation == Operation::Grab => self.chart(failure, completion.now),
            Err(_) => {}
        }

        if let Ok(Answer::Settled(settlement)) = &outcome
            && let Some(reasons) = &settlement.unsold_reasons
        {
            self.metrics.on_unsold(reasons);
        }

        outcome.map_err(|failure| {
            let problem = Problem::from(failure);
            count(problem.code());
            if let (Some((batch, order_id)), Some(log)) = (in_batch, &self.access_log) {
                log.record_element(batch, operation, order_id, &problem, completion.took);
            }
            if completion.to_admin { problem } else { problem.without_orders_of_ip() }
        })
    }

    /// Adds a refused grab to the timeline.
    fn chart(&self, failure: &Failure, now: UnixMs) {
        match (self.timeline, failure) {
            (Some(timeline), Failure::Refused(refusal)) => timeline.on_refused(refusal, now),
            (Some(timeline), Failure::NotAdmitted) => {
                timeline.on_refused(&Refusal::Overloaded, now);
            }
            _ => {}
        }
    }
}

/// The metric label of a successful request.
#[inline]
pub(crate) fn success_label(answer: &Answer) -> &'static str {
    match answer {
        Answer::Granted(granted) if granted.replayed => "replayed",
        Answer::Granted(_) => "granted",
        Answer::Waiting(_) => "waiting",
        _ => "ok",
    }
}

fn is_grab(command: &Command) -> bool {
    matches!(command.inner(), Command::Grab(_))
}

#[inline]
fn authorize(identity: &ClientIdentity, command: &Command) -> Result<(), Denied> {
    let (permission, refund) = match command {
        Command::Grab(_) => return identity.check(Permission::Grab),
        Command::Confirm { .. } | Command::Settle(_) => (Permission::ConfirmOrders, false),
        Command::Cancel { refund, .. } => (Permission::CancelOrders, *refund),
        // A cancel and a new grab would have the same result as an exchange.
        Command::ChangeOrder(change)
            if only_exchanges(change) && identity.may(Permission::Grab) =>
        {
            (Permission::Grab, change.refund)
        }
        Command::ChangeOrder(change) => (Permission::ChangeOrders, change.refund),
        Command::GetOrder { .. } => (Permission::ReadOrder, false),
        Command::GetPromotion { .. } => (Permission::ReadPromotions, false),
        _ => (Permission::Administer, false),
    };

    identity.check(permission)?;
    // Without the flag, the engine refuses to release paid units. So a concurrent payment cannot be
    // refunded by accident.
    if refund {
        identity.check(Permission::RefundOrders)?;
    }
    Ok(())
}

fn only_exchanges(change: &OrderChange) -> bool {
    change.exchange.is_some()
        && !change.keep_price
        && !change.to_front
        && change.restock
        && change.pay_by.is_none()
        && change.pin.is_none()
}

/// The audit trail records changes of orders, and cancels that may refund or take units off sale.
#[inline]
fn is_audited(command: &Command) -> bool {
    match command {
        Command::Cancel { refund, .. } => *refund || !command.restocks(),
        Command::ChangeOrder(_) => true,
        _ => false,
    }
}
