//! A scripted workload that runs one ticket sale after another. In each sale, it:
//! - moves the start time earlier;
//! - sells tickets and drinks as one cart;
//! - changes the price and the order;
//! - tests the limit on unpaid orders;
//! - calls the sale off.
//!
//! No other workload uses these promotions, so every response is predictable.
//!
//! Invariant: every request is retried until its result is definite, and no change undoes an
//! earlier one. So a delayed duplicate has no effect.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::command::{Code, Grab, Granted, OrderChange, OrderFilter, PromotionChange};
use qiang_engine::order::{Item, Order, Prices, ReturnReason, UnitPrice};
use qiang_engine::promotion::{Channel, Limits, PromotionView, Terms};
use qiang_engine::{Command, OrderId, Pin, PromotionId, Refusal, UnixMs};
use qiang_node::service::CallOffRequest;
use qiang_raft::runtime::Random;
use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::time::sleep;

use crate::checks::version_history::price;
use crate::environment::machine::Process;
use crate::sim::Sim;
use crate::workloads::buyers::{call_any_process, order_id, short};

/// The prefix of this workload's promotion ids.
const ID_PREFIX: &str = "演出/";

/// The stock of each promotion.
const UNITS: u64 = 10;

/// The quantity of each item in the order, and the ticket limit per pin.
const ORDERED: u32 = 2;

/// Longer than any run, even with clock jumps.
const HOUR_MS: u64 = 3_600_000;

/// The payment timeout of the order that is deliberately left to expire.
const HOARDED_MS: u64 = 1_000;

/// The maximum pause before a request.
const REQUEST_EVERY_MS: u64 = 100;

/// Whether a promotion belongs to this workload. Such a promotion ends when it is called off, not
/// at an end time.
pub fn is_ticket_sale(promotion: &PromotionId) -> bool {
    promotion.as_bytes().starts_with(ID_PREFIX.as_bytes())
}

/// Runs ticket sales until the workloads stop.
pub async fn run(sim: Arc<Sim>) {
    for number in 0.. {
        let promotion =
            |what| PromotionId::new(&format!("{ID_PREFIX}{number} {what}")).expect("an id");
        let sale = TicketSale {
            sim: sim.clone(),
            tickets: promotion("tickets"),
            drinks: promotion("drinks"),
            order: order_id(&format!("#{number}")),
        };
        if sale.play().await.is_none() {
            return;
        }
    }
}

/// One ticket sale. Its methods return `None` once the workloads stop or a check has failed.
struct TicketSale {
    sim: Arc<Sim>,
    tickets: PromotionId,
    drinks: PromotionId,
    order: OrderId,
}

/// The changes to the order. Each is made once.
#[derive(Debug, Clone, Copy)]
enum OrderAction {
    Pay,
    ExtendDeadline,
    Transfer,
    OneDrinkBack { restock: bool },
}

/// The expected state of the order.
#[derive(Debug, PartialEq, Eq)]
struct Expected {
    pin: Option<Pin>,
    quantities: Vec<u32>,
    pay_by: UnixMs,
    prices: Prices,
}

impl Expected {
    fn of(order: &Order) -> Self {
        Expected {
            pin: order.buyer.as_ref().map(|buyer| buyer.pin.clone()),
            quantities: order.items.iter().map(|item| item.quantity).collect(),
            pay_by: order.pay_by,
            prices: order.items.iter().map(|item| item.price).collect(),
        }
    }
}

fn buyer() -> Pin {
    Pin::new("李雷").expect("an id")
}

fn friend() -> Pin {
    Pin::new("han.meimei@example.com").expect("an id")
}

fn item(promotion: &PromotionId, quantity: u32) -> Item {
    Item { promotion_id: promotion.clone(), quantity }
}

impl TicketSale {
    async fn play(&self) -> Option<()> {
        self.open().await?;
        let mut cart = [item(&self.tickets, ORDERED), item(&self.drinks, ORDERED)];
        let granted = self.expect_ok(self.grab(&self.order, buyer(), 1, &cart).await?)?;
        let dearer = PromotionChange { price: Some(Some(price(2))), ..PromotionChange::default() };
        self.expect_ok(self.change(dearer).await?)?;
        let broken = self.change_order(&granted).await?;
        cart.reverse();
        let again = self.expect_ok(self.grab(&self.order, buyer(), 2, &cart).await?)?;
        self.check("a retry", (again.replayed, again.items), (true, granted.items))?;
        self.hoard().await?;
        self.find().await?;
        self.call_off(broken).await
    }

    /// Creates the promotions. The ticket promotion first gets a future start time, and is then
    /// changed to start immediately.
    async fn open(&self) -> Option<()> {
        let tickets = Terms {
            starts_at: Some(self.sim.clocks().latest().plus_ms(HOUR_MS)),
            payment_timeout_ms: HOUR_MS,
            price: Some(price(1)),
            limits: Limits { per_pin: Some(ORDERED), ..Limits::default() },
            ..Terms::default()
        };
        self.create(&self.tickets, tickets).await?;
        self.create(&self.drinks, Terms::default()).await?;
        let at_once = PromotionChange { starts_at: Some(None), ..PromotionChange::default() };
        self.expect_ok(self.change(at_once).await?).map(drop)
    }

    /// Applies every order action in random order. Returns the number of drinks that were not
    /// restocked.
    async fn change_order(&self, granted: &Granted) -> Option<u64> {
        let mut expected = Expected {
            pin: Some(buyer()),
            quantities: vec![ORDERED; 2],
            pay_by: granted.pay_by,
            prices: [UnitPrice::of(&price(1)), None].into_iter().collect(),
        };
        self.check("prices", &granted.prices, &expected.prices)?;

        let restock = Random.random_range(0..2) == 0;
        let back = OrderAction::OneDrinkBack { restock };
        let mut actions =
            [OrderAction::Pay, OrderAction::ExtendDeadline, OrderAction::Transfer, back];
        actions.shuffle(&mut Random);

        let mut is_paid = false;
        for action in actions {
            let mut change = OrderChange {
                order_id: self.order.clone(),
                promotion_hint: None,
                items: [].into_iter().collect(),
                reason: ReturnReason::User,
                refund: true,
                restock: true,
                pay_by: None,
                pin: None,
                exchange: None,
                keep_price: false,
                to_front: false,
            };

            match action {
                OrderAction::Pay => is_paid = true,
                OrderAction::ExtendDeadline => {
                    let later = granted.pay_by.plus_ms(HOUR_MS);
                    change.pay_by = Some(later);
                    if !is_paid {
                        expected.pay_by = later;
                    }
                }
                OrderAction::Transfer => {
                    (change.pin, expected.pin) = (Some(friend()), Some(friend()));
                }
                OrderAction::OneDrinkBack { restock } => {
                    expected.quantities[1] -= 1;
                    change.items.push(item(&self.drinks, ORDERED - 1));
                    change.restock = restock;
                }
            }

            let pending = self.retry((action, change), |process, (action, change)| async move {
                let confirm = Command::Confirm {
                    order_id: change.order_id.clone(),
                    promotion_hint: None,
                    payment: None,
                };
                match action {
                    OrderAction::Pay => process.order(confirm).await,
                    _ => process.change_order(change).await,
                }
            });
            let order = self.expect_ok(pending.await?)?;
            self.check("the order", &Expected::of(&order), &expected)?;
        }

        let more = order_id(&format!("{} more", self.order));
        let ticket = [item(&self.tickets, 1)];
        let refused = self.grab(&more, friend(), 1, &ticket).await?;
        self.check("the friend's limit", refused.err(), Some(Code::PinLimit))?;
        Some(u64::from(!restock))
    }

    /// Lets an order expire, and checks that the same buyer cannot grab again.
    async fn hoard(&self) -> Option<()> {
        let seats = PromotionId::new(&format!("{} seats", self.tickets)).expect("an id");
        let terms = Terms {
            payment_timeout_ms: HOARDED_MS,
            limits: Limits { unpaid_per_pin: Some(1), ..Limits::default() },
            ..Terms::default()
        };
        self.create(&seats, terms).await?;
        let seat = [item(&seats, 1)];
        let [first, second] = [1, 2].map(|hold| order_id(&format!("{} hold {hold}", self.order)));
        // The order may expire before any response arrives.
        while self.grab(&first, buyer(), 1, &seat).await? != Err(Code::OrderReturned) {}
        let refused = self.grab(&second, buyer(), 1, &seat).await?;
        self.check("the hoarder", refused.err(), Some(Code::UnpaidLimit))
    }

    /// Checks that a search finds the order under its new pin.
    async fn find(&self) -> Option<()> {
        let filter = OrderFilter {
            promotion_id: Some(self.drinks.clone()),
            pin: Some(friend()),
            state: None,
            pay_before: None,
        };
        let found = self.retry(filter, |process, filter| async move {
            match process.service.list_orders(filter, None, 2).await {
                Ok(page) if page.next.is_none() => Ok(page.orders),
                _ => Err(Refusal::Unavailable),
            }
        });
        let found = self.expect_ok(found.await?)?;
        let found: Vec<_> = found.iter().map(|order| &order.order_id).collect();
        self.check("the friend's orders", found, vec![&self.order])
    }

    /// Calls off the ticket promotion. The order's tickets are released, and its remaining drink
    /// stays paid.
    async fn call_off(&self, broken: u64) -> Option<()> {
        loop {
            let called_off = self.retry(self.tickets.clone(), |process, id| async move {
                let request =
                    CallOffRequest { refund: true, by: Some("admin"), is_recovery: false };
                process.service.call_off(&id, request).await
            });
            match called_off.await? {
                Ok(called_off) if called_off.view.promotion.counters.remaining < UNITS => {}
                Err(Code::PromotionNotFound) if self.sim.retention.is_short() => break,
                response => break self.expect_ok(response).map(drop)?,
            }
        }
        let promotion_id = self.drinks.clone();
        let drinks = self.command_on(&self.drinks, Command::GetPromotion { promotion_id });
        let counters = self.expect_ok(drinks.await?)?.promotion.counters;
        let drinks = (counters.remaining, counters.held, counters.confirmed);
        self.check("drinks", drinks, (UNITS - 1 - broken, 0, 1))
    }

    async fn create(&self, promotion: &PromotionId, terms: Terms) -> Option<()> {
        let create = Command::CreatePromotion {
            promotion_id: promotion.clone(),
            quantity: UNITS,
            terms: Box::new(terms),
        };
        self.expect_ok(self.command_on(promotion, create).await?).map(drop)
    }

    /// Changes the tickets' promotion.
    async fn change(&self, change: PromotionChange) -> Option<Result<PromotionView, Code>> {
        let change = Command::ChangePromotion {
            promotion_id: self.tickets.clone(),
            change: Box::new(change),
        };
        self.command_on(&self.tickets, change).await
    }

    async fn command_on(
        &self,
        promotion: &PromotionId,
        command: Command,
    ) -> Option<Result<PromotionView, Code>> {
        let pending = self
            .retry((promotion.clone(), command), |process, (id, command)| async move {
                Ok(process.service.promotion(&id, command).await?.0)
            });
        pending.await
    }

    /// Grabs from the IP address whose last byte is `host`.
    async fn grab(
        &self,
        order: &OrderId,
        pin: Pin,
        host: u8,
        items: &[Item],
    ) -> Option<Result<Granted, Code>> {
        let grab = Grab::new(
            order.clone(),
            pin,
            [198, 51, 100, host].into(),
            Channel::App,
            items.iter().cloned().collect(),
        );
        self.retry(grab, Process::grab).await
    }

    /// Retries on random nodes until the result is definite.
    async fn retry<Q: Clone + Debug, T, F>(
        &self,
        request: Q,
        send: impl Fn(Process, Q) -> F,
    ) -> Option<Result<T, Code>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Refusal>> + Send + 'static,
    {
        while !self.sim.is_stopping() {
            sleep(Duration::from_millis(Random.random_range(1..REQUEST_EVERY_MS))).await;
            let response =
                call_any_process(&self.sim, |process| send(process, request.clone())).await;
            let summary = short(response.as_ref());
            self.sim.trace.note(format_args!("{request:?} -> {summary}"));
            match response {
                Some(Ok(response)) => return Some(Ok(response)),
                Some(Err(Refusal::Rejected(rejection))) => return Some(Err(rejection.code)),
                Some(Err(_)) | None => {}
            }
        }
        None
    }

    /// Checks that a request succeeded.
    fn expect_ok<T>(&self, response: Result<T, Code>) -> Option<T> {
        self.check("the refusal", response.as_ref().err(), None)?;
        response.ok()
    }

    #[expect(clippy::needless_pass_by_value, reason = "callers pass temporaries")]
    fn check<T: PartialEq + Debug>(&self, what: &str, is: T, expected: T) -> Option<()> {
        if is == expected {
            return Some(());
        }
        let order = &self.order;
        let trace = &self.sim.trace;
        trace.violate(format_args!("ticket sale {order}: {what} is {is:?}, expected {expected:?}"));
        None
    }
}
