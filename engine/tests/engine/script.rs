//! The language of the golden transcripts: parses commands and formats responses. `+N` means N
//! milliseconds after the start of the script.

use std::cell::RefCell;
use std::str::FromStr;

use qiang_engine::command::{
    Exchange, Grab, Granted, ItemSku, OrderChange, PaidOrder, Payment, PromotionChange, Recover,
    Rejection, Replace, Settle, StatedTotals, sum_items,
};
use qiang_engine::keys::RequestKey;
use qiang_engine::money::{Currency, LineTotal};
use qiang_engine::order::{Buyer, GrantedItem, Items, Order, OrderLine, OrderState, ReturnReason};
use qiang_engine::promotion::{
    CallerRate, Channel, Channels, KeyLimit, Limits, Price, PromotionView, Rate, Terms,
};
use qiang_engine::waiting_list::{Draw, WaitingList};
use qiang_engine::{Answer, Command, PromotionId, Refusal, UnixMs};

use crate::support::{ip, order_id, pin, promotion_id};

/// When scripts begin, in milliseconds of Unix time.
pub const BEGINNING: UnixMs = UnixMs(1_750_000_000_000);

/// The seed of every draw.
pub const SEED: [u8; 32] = [7; 32];

/// One line, split: a verb, plain words and `key=value` pairs.
pub struct ScriptLine<'l> {
    pub verb: &'l str,
    plain: Vec<&'l str>,
    pairs: Vec<(&'l str, &'l str)>,
    unread_keys: RefCell<Vec<&'l str>>,
}

/// A misspelt key would silently test something else.
impl Drop for ScriptLine<'_> {
    fn drop(&mut self) {
        let unread = self.unread_keys.get_mut();
        let is_read = unread.is_empty() || std::thread::panicking();
        assert!(is_read, "`{}` has no use for {unread:?}", self.verb);
    }
}

impl<'l> ScriptLine<'l> {
    pub fn of(line: &'l str) -> Self {
        let mut words = line.split_whitespace();
        let verb = words.next().expect("a verb");
        let (pairs, plain): (Vec<_>, Vec<_>) = words.partition(|word| word.contains('='));
        let pairs = pairs.into_iter().filter_map(|pair| pair.split_once('='));
        ScriptLine {
            verb,
            plain,
            unread_keys: RefCell::new(pairs.clone().map(|(key, _)| key).collect()),
            pairs: pairs.collect(),
        }
    }

    /// The plain word at this position.
    pub fn word(&self, position: usize) -> &'l str {
        self.plain.get(position).unwrap_or_else(|| panic!("`{}` lacks a word", self.verb))
    }

    pub fn says(&self, word: &str) -> bool {
        self.plain.contains(&word)
    }

    pub fn text(&self, key: &str) -> Option<&'l str> {
        self.unread_keys.borrow_mut().retain(|it| *it != key);
        self.pairs.iter().find(|(name, _)| *name == key).map(|(_, value)| *value)
    }

    pub fn number<T: FromStr>(&self, key: &str) -> Option<T> {
        let parse = |text: &str| text.parse().ok().unwrap_or_else(|| panic!("{key}={text}"));
        self.text(key).map(parse)
    }

    fn time(&self, key: &str) -> Option<UnixMs> {
        let text = self.text(key)?.strip_prefix('+').expect("a time is written +N");
        Some(BEGINNING.plus_ms(text.parse().expect("milliseconds")))
    }

    fn rate(&self) -> Option<Rate> {
        let (attempts, window_ms) = self.text("rate")?.split_once('/').expect("attempts/window");
        Some(Rate { window_ms: window_ms.parse().unwrap(), attempts: attempts.parse().unwrap() })
    }

    fn limits(&self) -> Limits {
        Limits {
            per_order: self.number("per_order"),
            per_pin: self.number("per_pin"),
            per_ip: self.number("per_ip"),
            unpaid_per_pin: self.number("unpaid_per_pin"),
            ipv6_prefix: self.number("ipv6_prefix"),
            per_key: Vec::from_iter(
                self.number("per_card").map(|units| KeyLimit { name: "card".to_owned(), units }),
            ),
            period_ms: self.number("period_ms"),
            unpaid_counts_cancels: self.number("counts_cancels").unwrap_or_default(),
            ignores_waiting: self.number("count_waiting") == Some(false),
        }
    }

    fn channels(&self) -> Option<Channels> {
        Some(self.text("channels")?.split(',').map(channel).collect())
    }

    fn price(&self) -> Option<Price> {
        self.number("price").map(|cents| Price {
            original_cents: cents,
            promotion_cents: cents,
            currency: "CNY".into(),
        })
    }

    fn pools(&self) -> Option<Vec<PromotionId>> {
        Some(self.text("pools")?.split_terminator(',').map(promotion_id).collect())
    }

    fn sku_ids(&self) -> Option<Vec<String>> {
        Some(self.text("skus")?.split_terminator(',').map(str::to_owned).collect())
    }

    /// In a grab, `skus=A:cable,A:watch` names two SKUs of the item `A`.
    fn item_skus(&self) -> Option<Vec<ItemSku>> {
        let parse = |text: &str| {
            let (id, sku_id) = text.split_once(':').expect("PROMOTION:SKU");
            ItemSku { promotion_id: promotion_id(id), sku_id: sku_id.parse().unwrap() }
        };
        Some(self.text("skus")?.split(',').map(parse).collect())
    }

    /// `list=0` means no waiting list.
    fn waiting_list(&self) -> Option<WaitingList> {
        self.number("list").filter(|max| *max > 0).map(|max| WaitingList {
            max,
            strict: self.says("strict"),
            payment_timeout_ms: self.number("offer_ms"),
        })
    }

    fn items(&self, key: &str) -> Option<Items> {
        Some(items(self.text(key)?.split(',')))
    }

    fn totals(&self) -> StatedTotals {
        let totals = self.text("totals").unwrap_or_default().split_terminator(',');
        let total = |cents: &str| {
            Some(LineTotal { cents: cents.parse().ok()?, currency: Currency::new("CNY")? })
        };
        totals.map(total).collect()
    }

    fn payment(&self) -> Option<Payment> {
        let (items, totals) = (self.items("paid")?, self.totals());
        Some(Payment { items, totals })
    }

    fn keys(&self) -> Vec<RequestKey> {
        Vec::from_iter(
            self.text("card")
                .map(|value| RequestKey { name: "card".to_owned(), value: value.to_owned() }),
        )
    }

    fn order_change(&self) -> OrderChange {
        let exchange = self.items("take").map(|take| Exchange { take, ..Exchange::default() });
        OrderChange {
            order_id: order_id(self.word(0)),
            promotion_hint: None,
            items: self.items("keep").unwrap_or_default(),
            reason: ReturnReason::User,
            refund: self.says("refund"),
            restock: !self.says("no-restock"),
            pay_by: self.time("pay_by"),
            pin: self.text("pin").map(pin),
            exchange,
            keep_price: self.says("keep-price"),
            to_front: self.says("front"),
        }
    }

    fn terms(&self) -> Terms {
        let plain = Terms::default();
        Terms {
            sku_ids: self.sku_ids().unwrap_or_default(),
            starts_at: self.time("starts"),
            ends_at: self.time("ends"),
            limits: self.limits(),
            rate: self.rate(),
            payment_timeout_ms: self.number("pay_ms").unwrap_or(plain.payment_timeout_ms),
            channels: self.channels().unwrap_or(plain.channels),
            price: self.price(),
            waiting_list: self.waiting_list(),
            draw: self.time("draw").map(|at| Draw::new(at, SEED)),
            pools: self.pools().unwrap_or_default(),
            caller_rate: self.number("rate_per_pin").map(|attempts| CallerRate {
                window_ms: 1_000,
                per_pin: Some(attempts),
                per_ip: None,
            }),
            ..plain
        }
    }

    fn change(&self) -> PromotionChange {
        PromotionChange {
            expected_version: self.number("version"),
            add_quantity: self.number("add"),
            title: self.text("title").map(str::to_owned),
            starts_at: self.time("starts").map(Some),
            ends_at: self.time("ends").map(Some),
            limits: (self.limits() != Limits::default()).then(|| self.limits()),
            rate: self.rate().map(Some),
            payment_timeout_ms: self.number("pay_ms"),
            channels: self.channels(),
            price: self.price().map(Some),
            waiting_list: self.text("list").map(|_| self.waiting_list()),
            draw_at: self.time("draw"),
            pools: self.pools(),
            sku_ids: self.sku_ids(),
            ..PromotionChange::default()
        }
    }

    /// Parses the line as a command.
    pub fn command(&self) -> Command {
        let named = || promotion_id(self.word(0));
        let order = || order_id(self.word(0));
        match self.verb {
            "create" => Command::CreatePromotion {
                promotion_id: named(),
                quantity: self.number("quantity").expect("quantity="),
                terms: Box::new(self.terms()),
            },
            "change" => {
                Command::ChangePromotion { promotion_id: named(), change: Box::new(self.change()) }
            }
            "stop" => Command::StopPromotion { promotion_id: named(), stopped: true },
            "resume" => Command::StopPromotion { promotion_id: named(), stopped: false },
            "delete" => Command::DeletePromotion { promotion_id: named() },
            "call-off" if self.says("recorded") => {
                Command::CallOff { promotion_id: named(), refund: false }
            }
            "call-off" => Command::EndPromotion { promotion_id: named() },
            "promotion" => Command::GetPromotion { promotion_id: named() },
            "list" => Command::ListPromotions {
                search: None,
                state: None,
                after: self.text("after").map(promotion_id),
                limit: self.number("limit").unwrap_or(100),
            },
            "grab" => Command::Grab(self.grab()),
            "patch" => Command::ChangeOrder(Box::new(self.order_change())),
            "confirm" => Command::Confirm {
                order_id: order(),
                promotion_hint: self.text("lead").map(promotion_id),
                payment: self.payment().map(Box::new),
            },
            "settle" => Command::Settle(std::sync::Arc::new(Settle {
                order_id: order(),
                payment: self.payment().expect("paid="),
                keys: self.keys(),
            })),
            "cancel" => Command::Cancel {
                order_id: order(),
                reason: reason(self.word(1)),
                refund: self.says("refund"),
                promotion_ids: self
                    .text("of")
                    .map_or_default(|ids| ids.split(',').map(promotion_id).collect()),
                promotion_hint: self.text("lead").map(promotion_id),
                scope: None,
            },
            "order" => Command::GetOrder {
                order_id: order(),
                promotion_hint: self.text("lead").map(promotion_id),
            },
            "check" => recovery(Recover::Check(self.paid_order())),
            "book" => recovery(Recover::Book(self.paid_order())),
            "expire" => recovery(Recover::Expire(order())),
            "erase" => {
                Command::ErasePin { pin: pin(self.word(0)), is_resumed: false, may_complete: false }
            }
            verb => panic!("no such verb: {verb}"),
        }
    }

    fn paid_order(&self) -> PaidOrder {
        PaidOrder {
            order_id: order_id(self.word(0)),
            buyer: Buyer { pin: pin(self.word(1)), ip: ip("0.0.0.0"), channel: Channel::Web },
            payment: self.payment().expect("paid="),
            keys: self.keys(),
            paid_at: self.time("at"),
            retention_ms: self.number("retention_ms").unwrap_or(1 << 40),
        }
    }

    fn grab(&self) -> Grab {
        let channel = self.text("channel").map_or(Channel::App, channel);
        let items = items(self.plain[3..].iter().copied().filter(|word| *word != "wait"));
        let replace = |revision| Box::new(Replace { revision, totals: self.totals() });

        Grab {
            keys: self.keys(),
            skus: self.item_skus().unwrap_or_default(),
            replace: self.number("revision").map(replace),
            wait: self.says("wait"),
            ..Grab::new(order_id(self.word(0)), pin(self.word(1)), ip(self.word(2)), channel, items)
        }
    }
}

fn recovery(step: Recover) -> Command {
    Command::Recover(Box::new(step)).as_recovery(Some("ops"))
}

fn channel(name: &str) -> Channel {
    name.parse().expect("a channel")
}

fn reason(name: &str) -> ReturnReason {
    use ReturnReason::{Downstream, Expired, Stock, User};
    let all = [User, Stock, Downstream, Expired];
    all.into_iter().find(|reason| reason.as_str() == name).expect("a reason")
}

fn items<'t>(texts: impl Iterator<Item = &'t str>) -> Items {
    let item = |text: &str| {
        let (promotion, quantity) = text.rsplit_once(':').expect("promotion:quantity");
        (promotion_id(promotion), quantity.parse().expect("a quantity"))
    };
    sum_items(texts.map(item)).unwrap()
}

/// A time as scripts write it.
pub fn time(at: UnixMs) -> String {
    format!("+{}", at.ms_since(BEGINNING))
}

/// Formats a response for a transcript.
pub fn answer(answer: &Answer, now: UnixMs) -> String {
    match answer {
        Answer::Granted(granted) => format_granted(granted),
        Answer::Order(order) => format_order(order),
        Answer::Erased(step) => format!("erased {step:?}"),
        Answer::Promotion { view, created } => {
            format!("{}{}", if *created { "created " } else { "" }, format_promotion(view, now))
        }
        Answer::Planned { .. } => unreachable!("no script has a plan"),
        Answer::Settled(settled) => format_order(&settled.order),
        Answer::Promotions(views) | Answer::PromotionsUpTo { views, .. } => {
            let views: Vec<String> = views.iter().map(|view| format_promotion(view, now)).collect();
            views.join("\n")
        }
        Answer::Waiting(waiting) => format!(
            "{} {} at position {}",
            if waiting.replayed { "still waiting" } else { "waiting" },
            waiting.order_id,
            waiting.position.map_or("unknown".to_owned(), |at| at.to_string()),
        ),
        Answer::Bookable(bookable) => {
            let stock = bookable.stock.iter().map(|change| {
                format!(", takes {} of {} {}", change.taken, change.remaining, change.promotion_id)
            });
            let order = if bookable.is_known { "known" } else { "unknown" };
            format!("bookable: {order}{}", stock.collect::<String>())
        }
        Answer::Done => "done".to_owned(),
        Answer::FoundOrders { orders, .. } => format!("{} orders", orders.len()),
        Answer::Holders { order_ids, .. } => format!("held by {order_ids:?}"),
    }
}

pub fn rejection(rejection: &Rejection) -> String {
    let about = rejection.promotion_id.as_ref().map(|id| format!(" about {id}"));
    format!("refused {:?}{}", rejection.code, about.unwrap_or_default())
}

pub fn refusal(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Rejected(rejected) => rejection(rejected),
        other => format!("refused {other:?}"),
    }
}

fn format_items(items: &[GrantedItem]) -> String {
    let item = |item: &GrantedItem| {
        format!("{}:{} ({} left)", item.promotion_id, item.quantity, item.remaining)
    };
    items.iter().map(item).collect::<Vec<_>>().join(", ")
}

fn format_granted(granted: &Granted) -> String {
    let verb = if granted.replayed { "granted before" } else { "granted" };
    format!(
        "{verb} {}: {}, pay by {}",
        granted.order_id,
        format_items(&granted.items),
        time(granted.pay_by)
    )
}

fn format_order(order: &Order) -> String {
    let state = match order.state {
        OrderState::Tentative | OrderState::Held => order.state.as_str().to_owned(),
        OrderState::Waiting { .. } => format!("waiting at {:?}", order.extras().position),
        OrderState::Confirmed { at } => format!("confirmed at {}", time(at)),
        OrderState::Returned { at, reason } => {
            format!("returned at {} ({})", time(at), reason.as_str())
        }
    };
    let buyer = order.buyer.as_ref().map_or("nobody".to_owned(), |buyer| buyer.pin.to_string());
    let granted = |item: &OrderLine| GrantedItem {
        promotion_id: item.promotion_id.clone(),
        quantity: item.quantity,
        remaining: item.remaining,
    };
    let added = order.extras().additions.iter().map(|added| {
        let cents = added.price.map_or(0, |price| price.cents);
        format!("; added {}:{}@{cents}", added.promotion_id, added.quantity)
    });
    format!(
        "order {} of {buyer}, {state}: {}{}",
        order.order_id,
        format_items(&order.items.iter().map(granted).collect::<Vec<_>>()),
        added.collect::<Vec<_>>().concat(),
    )
}

fn format_promotion(view: &PromotionView, now: UnixMs) -> String {
    let (promotion, counters) = (&view.promotion, &view.promotion.counters);
    let waiting = view.waiting.map(|count| format!(", {count} waiting"));
    let available = view.pool_remaining.map(|_| format!(", {} available", view.available()));
    format!(
        "{} {}: {}{:+} offered = {} remaining + {} held + {} confirmed; {} granted, {} returned, {} attempts, version {}{}{}",
        promotion.id,
        view.state(now).as_str(),
        counters.original,
        counters.added,
        counters.remaining,
        counters.held,
        counters.confirmed,
        counters.granted,
        counters.returned,
        view.attempts,
        promotion.version,
        waiting.unwrap_or_default(),
        available.unwrap_or_default(),
    )
}
