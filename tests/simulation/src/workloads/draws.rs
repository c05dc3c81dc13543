//! A workload that holds one small draw after another. Buyers enter it, and some arrive too late.
//! Some winners pay. The units of the others expire and pass to the next entries in line.
//!
//! Under faults, a request may take seconds. So a draw is first set far ahead, and moved to the
//! near future once it has entries. It needs only three requests in a row, unlike a sale of
//! `fair_sales`. Its promotion stays open, so its orders are never purged.
//!
//! `checks/draws.rs` checks the outcome.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use qiang_engine::command::{CommandResult, Grab, PromotionChange};
use qiang_engine::order::Item;
use qiang_engine::promotion::{Channel, Terms};
use qiang_engine::waiting_list::{Draw, WaitingList};
use qiang_engine::{Answer, Command, OrderId, Pin, PromotionId, Refusal, UnixMs};
use qiang_node::sale::SaleList;
use qiang_node::service::Service;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::sleep;

use crate::sim::Sim;
use crate::workloads::buyers::{
    call_any_node, call_any_process, order_id, promotion_command, short,
};
use crate::workloads::fair_sales::ID_PREFIX;

/// The number of draws that run at the same time.
pub const OPERATORS: u8 = 2;

/// The entries of one draw arrive in this many batches of this size.
const BATCHES: usize = 3;
const BATCH_ENTRIES: usize = 3;

const UNITS: u64 = 3;
const PAYMENT_TIMEOUT_MS: u64 = 800;

/// The maximum pause before the next draw.
const DRAW_EVERY_MS: u64 = 1_500;

/// The maximum pause before a request, and the maximum time from a move to the draw.
const STEP_MS: u64 = 200;

/// Longer than any run. The operator moves the draw forward once buyers have had time to enter.
pub const DRAW_AFTER_MS: u64 = 24 * 3_600_000;

/// How far an entry has come according to the responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Acknowledged {
    Nothing,
    Entered,
    Granted,
    Paid,
}

/// The entries of each created promotion, by their number.
pub type DrawEntries = BTreeMap<PromotionId, Vec<Acknowledged>>;

/// The order id of an entry.
pub fn entry_id(promotion: &PromotionId, number: usize) -> OrderId {
    order_id(&format!("{promotion} {number}"))
}

/// Holds draws until the workloads stop.
pub async fn run(sim: Arc<Sim>, operator: u8) {
    for number in 0.. {
        let id = format!("{ID_PREFIX}draw {operator}-{number}");
        let sale = DrawSale { sim: sim.clone(), id: PromotionId::new(&id).expect("an id") };
        if sale.play().await.is_none() {
            return;
        }
    }
}

/// One promotion with a draw. Its methods return `None` once the workloads stop.
pub struct DrawSale {
    pub sim: Arc<Sim>,
    pub id: PromotionId,
}

impl DrawSale {
    async fn play(&self) -> Option<()> {
        self.pause(DRAW_EVERY_MS).await?;
        self.create(UNITS, BATCHES * BATCH_ENTRIES, PAYMENT_TIMEOUT_MS).await?;
        let batch = |batch| self.enter(batch * BATCH_ENTRIES..(batch + 1) * BATCH_ENTRIES);
        join(join_all((0..BATCHES).map(batch)), self.draw_and_pay()).await;
        Some(())
    }

    /// Creates the promotion, with a draw that is far ahead.
    pub async fn create(&self, units: u64, entries: usize, payment_timeout_ms: u64) -> Option<()> {
        let at = self.sim.clocks().earliest().plus_ms(DRAW_AFTER_MS);
        let max = u32::try_from(entries).expect("a small list");
        let create = Command::CreatePromotion {
            promotion_id: self.id.clone(),
            quantity: units,
            terms: Box::new(Terms {
                waiting_list: Some(WaitingList::of(max)),
                draw: Some(Draw::new(at, Random.random())),
                payment_timeout_ms,
                ..Terms::default()
            }),
        };
        loop {
            let response = promotion_command(&self.sim, &self.id, create.clone()).await;
            self.note("is created", response.as_ref());
            if matches!(response, Some(Ok(_))) {
                break;
            }
            self.pause(STEP_MS).await?;
        }
        let none = vec![Acknowledged::Nothing; entries];
        self.sim.draw_entries().insert(self.id.clone(), none);
        Some(())
    }

    /// Sends these entries in one batch, and retries those without a definite result.
    pub async fn enter(&self, numbers: Range<usize>) -> Option<()> {
        let mut numbers: Vec<usize> = numbers.collect();
        while !numbers.is_empty() {
            self.pause(STEP_MS).await?;
            let grabs = numbers.iter().map(|number| self.grab(*number)).collect();
            let mut results = self.send("is entered", grabs).await.into_iter();
            numbers.retain(|number| {
                let result = results.next();
                match result {
                    Some(Ok(Answer::Waiting(_))) => {
                        self.acknowledge(*number, Acknowledged::Entered);
                    }
                    Some(Ok(_)) => self.acknowledge(*number, Acknowledged::Granted),
                    Some(Err(_)) | None => {}
                }
                !result.as_ref().is_some_and(is_definite)
            });
        }
        Some(())
    }

    async fn draw_and_pay(&self) -> Option<()> {
        let has_entries = || {
            let entries = &self.sim.draw_entries()[&self.id];
            entries.iter().any(|entry| *entry != Acknowledged::Nothing)
        };
        while !has_entries() {
            self.pause(STEP_MS).await?;
        }

        self.move_draw().await?;
        self.pause(PAYMENT_TIMEOUT_MS).await?;

        // The batch is never empty. The payment of an entry that has not won is refused.
        let mut numbers: Vec<usize> = (0..BATCHES * BATCH_ENTRIES).collect();
        numbers.retain(|number| *number == 0 || Random.random_bool(0.5));
        let confirm = |number: &usize| Command::Confirm {
            order_id: entry_id(&self.id, *number),
            promotion_hint: Some(self.id.clone()),
            payment: None,
        };
        let confirms = numbers.iter().map(confirm).collect();
        let results = self.send("is paid", confirms).await;

        for (number, result) in numbers.into_iter().zip(results) {
            if result.is_ok() {
                self.acknowledge(number, Acknowledged::Paid);
            }
        }
        Some(())
    }

    /// Moves the draw to the near future of some node's clock, until the result is definite. A
    /// draw that has taken place refuses that.
    pub async fn move_draw(&self) -> Option<()> {
        loop {
            let (id, in_ms) = (self.id.clone(), Random.random_range(0..STEP_MS));
            let response = call_any_node(&self.sim, move |service: Service| async move {
                let command = move_command(&id, service.now().plus_ms(in_ms));
                service.promotion(&id, command).await
            });
            let response = response.await;
            self.note("is moved", response.as_ref());
            if response.as_ref().is_some_and(is_definite) {
                return Some(());
            }
            self.pause(STEP_MS).await?;
        }
    }

    fn grab(&self, number: usize) -> Command {
        let item = Item { promotion_id: self.id.clone(), quantity: 1 };
        Command::Grab(Grab {
            wait: true,
            ..Grab::new(
                entry_id(&self.id, number),
                Pin::new("entrant").expect("an id"),
                [192, 0, 2, 200].into(),
                Channel::App,
                [item].into_iter().collect(),
            )
        })
    }

    /// Sends a batch to a random node. Returns no results if no response arrives.
    async fn send(&self, what: &str, commands: Vec<Command>) -> Vec<CommandResult> {
        let results = call_any_process(&self.sim, |process| {
            process.send_list(SaleList::Transaction, commands)
        });
        let results = results.await.unwrap_or_default();
        self.note(what, results.first());
        results
    }

    fn acknowledge(&self, number: usize, stage: Acknowledged) {
        let mut draws = self.sim.draw_entries();
        let entry = &mut draws.get_mut(&self.id).expect("it was created")[number];
        *entry = stage.max(*entry);
    }

    fn note<T>(&self, what: &str, response: Option<&Result<T, Refusal>>) {
        let (id, summary) = (&self.id, short(response));
        self.sim.trace.note(format_args!("{id} {what} -> {summary}"));
    }

    async fn pause(&self, ms_max: u64) -> Option<()> {
        sleep(Duration::from_millis(Random.random_range(1..ms_max))).await;
        (!self.sim.is_stopping()).then_some(())
    }
}

/// The command that moves a pending draw to the time `at`.
pub fn move_command(id: &PromotionId, at: UnixMs) -> Command {
    Command::ChangePromotion {
        promotion_id: id.clone(),
        change: Box::new(PromotionChange { draw_at: Some(at), ..PromotionChange::default() }),
    }
}

fn is_definite<T>(result: &Result<T, Refusal>) -> bool {
    matches!(result, Ok(_) | Err(Refusal::Rejected(_)))
}
