//! Order services that send dependent requests without waiting for the responses: as a pipeline on
//! one connection, or as `POST /v1/batch`. Each service sells the only unit of its own promotion
//! again and again, so every grab depends on the cancel before it.
//!
//! `checks/request_order.rs` checks the responses.

use std::iter::zip;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use qiang_api::request::sale_request::CancelOrder;
use qiang_engine::command::{CommandResult, Grab, sum_items};
use qiang_engine::order::ReturnReason;
use qiang_engine::promotion::{Channel, Terms};
use qiang_engine::{Command, OrderId, Pin, PromotionId, Refusal};
use qiang_node::sale::SaleList;
use qiang_raft::runtime::Random;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::time::{sleep, timeout};

use crate::checks::request_order::{Conversation, Request};
use crate::environment::machine::Process;
use crate::sim::Sim;
use crate::workloads::buyers::{call_any_process, order_id, promotion_command, short};

/// The number of order services.
pub const CLIENTS: usize = 3;

/// The maximum pause before a pipeline or a batch.
const SEND_EVERY_MS: u64 = 200;

/// One in this many conversations is a batch.
const BATCH_ONE_IN: u32 = 3;

/// One in this many batches arrives while other grabs fill the node's admission limit.
const OVERLOADED_ONE_IN: u32 = 8;

/// The possible longest pauses between two requests of a pipeline. Without pauses, all requests are
/// in one submission. The other values are about a commit and a retry's backoff.
const GAPS_MS_MAX: [u64; 3] = [0, 3, 40];

/// With this many orders that may hold the unit, a conversation only cancels them.
const OPEN_ORDERS_MAX: usize = 4;

/// How long a client waits for a pipeline. Its requests may run into the node's timeout in turn.
const PIPELINE_TIMEOUT: Duration = Duration::from_secs(12);

/// Longer than any run, even with clock jumps.
const PAYMENT_TIMEOUT_MS: u64 = 24 * 3_600_000;

struct Client {
    sim: Arc<Sim>,
    promotion: PromotionId,
    orders_placed: u32,
    /// The orders that may hold the unit.
    open: Vec<u32>,
}

/// Runs one order service until the workloads stop.
pub async fn run(sim: Arc<Sim>, number: usize) {
    let mut client = Client {
        sim,
        promotion: PromotionId::new(&format!("pipeline {number}")).expect("an id"),
        orders_placed: 0,
        open: Vec::new(),
    };
    let mut is_created = false;
    while !client.sim.is_stopping() {
        sleep(Duration::from_millis(Random.random_range(1..SEND_EVERY_MS))).await;
        if is_created {
            client.converse().await;
        } else {
            is_created = client.create().await;
        }
    }
}

impl Client {
    async fn create(&self) -> bool {
        let create = Command::CreatePromotion {
            promotion_id: self.promotion.clone(),
            quantity: 1,
            terms: Box::new(Terms { payment_timeout_ms: PAYMENT_TIMEOUT_MS, ..Terms::default() }),
        };
        let response = promotion_command(&self.sim, &self.promotion, create).await;
        matches!(response, Some(Ok(_)))
    }

    /// Sends one pipeline or batch, and checks its responses.
    async fn converse(&mut self) {
        let is_batch = Random.random_range(0..BATCH_ONE_IN) == 0;
        let mut requests = self.plan();
        let results = if is_batch {
            requests.retain(|request| self.write(*request).is_some());
            self.send_batch(&requests).await
        } else {
            self.send_pipeline(&requests).await
        };
        let conversation =
            Conversation { open_before: &self.open, requests: &requests, results: &results };
        let (what, checked) = if is_batch {
            ("batch", conversation.check_batch())
        } else {
            ("pipeline", conversation.check_pipeline())
        };
        let describe = |(request, result)| format!("{request:?} -> {}", short(Some(result)));
        let described: Vec<String> = zip(&requests, &results).map(describe).collect();
        let described = format!("a {what} of {}: {}", self.promotion, described.join(", "));
        match checked {
            Ok(()) => self.sim.trace.note(described),
            Err(why) => self.sim.trace.violate(format_args!("{why} in {described}")),
        }
        self.open = conversation.may_hold(requests.len());
    }

    /// Cancels the open orders, and places up to three new ones. One of them keeps the unit.
    fn plan(&mut self) -> Vec<Request> {
        let mut requests: Vec<_> = self.open.iter().copied().map(Request::Cancel).collect();
        if self.open.len() >= OPEN_ORDERS_MAX {
            return requests;
        }
        if Random.random_range(0..3) == 0 {
            let order = self.place(&mut requests);
            requests.push(Request::Cancel(order));
            requests.extend(follow_ups(order, 1));
        }
        self.place(&mut requests);
        // This order is usually refused, and the leader may do that ahead of the earlier requests.
        if Random.random_range(0..3) == 0 {
            self.place(&mut requests);
        }
        requests
    }

    fn place(&mut self, requests: &mut Vec<Request>) -> u32 {
        self.orders_placed += 1;
        requests.push(Request::Grab(self.orders_placed));
        requests.extend(follow_ups(self.orders_placed, 3));
        self.orders_placed
    }

    async fn send_pipeline(&self, requests: &[Request]) -> Vec<CommandResult> {
        let Some(process) = self.sim.any_process() else {
            return vec![Err(Refusal::Unavailable); requests.len()];
        };
        let connection = process.fast_path.connect();
        let gap_ms_max = *GAPS_MS_MAX.choose(&mut Random).expect("not empty");
        let mut responses = Vec::new();
        for request in requests {
            let response = connection.send(self.command(*request));
            responses.push(timeout(PIPELINE_TIMEOUT, response));
            let gap_ms = Random.random_range(0..=gap_ms_max);
            if gap_ms > 0 {
                sleep(Duration::from_millis(gap_ms)).await;
            }
        }
        let responses = join_all(responses).await.into_iter();
        responses.map(|response| response.unwrap_or(Err(Refusal::OutcomeUnknown))).collect()
    }

    async fn send_batch(&self, requests: &[Request]) -> Vec<CommandResult> {
        let batch = requests.iter().filter_map(|request| self.write(*request));
        let audit_refund = |command: Command| match command {
            Command::Cancel { .. } => command.audited(Some("shop")),
            _ => command,
        };
        let batch: Vec<Command> = batch.map(audit_refund).collect();
        let is_overloaded = Random.random_range(0..OVERLOADED_ONE_IN) == 0;
        let send = move |process: Process| async move {
            let limit = usize::try_from(process.service.grabs_max()).expect("a small limit");
            let others = is_overloaded.then(|| process.sale.admit(limit));
            // The other grabs complete as soon as the batch has passed admission control.
            let complete_others = async move { drop(others) };
            let results = process.clone().send_list(SaleList::Mixed, batch);
            tokio::join!(biased; results, complete_others).0
        };
        let results = call_any_process(&self.sim, send).await;
        results.unwrap_or_else(|| vec![Err(Refusal::OutcomeUnknown); requests.len()])
    }

    fn command(&self, request: Request) -> Command {
        match (self.write(request), request.order()) {
            (Some(write), _) => write,
            (None, Some(order)) => {
                Command::GetOrder { order_id: self.order_id(order), promotion_hint: None }
            }
            (None, None) => Command::GetPromotion { promotion_id: self.promotion.clone() },
        }
    }

    /// The request as an element of a batch, or `None` for a read.
    fn write(&self, request: Request) -> Option<Command> {
        Some(match request {
            Request::Grab(order) => Command::Grab(Grab::new(
                self.order_id(order),
                Pin::new("shopper").expect("an id"),
                [192, 0, 2, 77].into(),
                Channel::App,
                sum_items([(self.promotion.clone(), 1)]).expect("one unit"),
            )),
            Request::Confirm(order) => Command::Confirm {
                order_id: self.order_id(order),
                promotion_hint: None,
                payment: None,
            },
            Request::Cancel(order) => {
                // An open order's grab may still be in flight, so it is cancelled in advance.
                let in_advance = self.open.contains(&order).then_some(&self.promotion);
                CancelOrder {
                    order_id: self.order_id(order),
                    reason: ReturnReason::User,
                    refund: true,
                    promotion_ids: in_advance.into_iter().cloned().collect(),
                    promotion_id: None,
                    missing: None,
                }
                .into_command()
            }
            Request::ReadOrder(_) | Request::ReadStock => return None,
        })
    }

    fn order_id(&self, order: u32) -> OrderId {
        order_id(&format!("{} {order}", self.promotion))
    }
}

/// Up to `count_max` random requests whose responses show the state of the order.
fn follow_ups(order: u32, count_max: u32) -> impl Iterator<Item = Request> {
    let choices = [
        Request::Confirm(order),
        Request::Confirm(order),
        Request::Grab(order),
        Request::ReadOrder(order),
        Request::ReadStock,
    ];
    let count = Random.random_range(0..=count_max);
    (0..count).map(move |_| *choices.choose(&mut Random).expect("not empty"))
}
