//! The layout in which members send a [`Grab`], an [`OrderChange`] and a [`PromotionChange`]. It
//! groups their fields by the protocol that has them. The encoders borrow the fields.
//!
//! Invariant: the order of the fields is part of the peer protocol. A group is `None` unless one of
//! its fields is set, so that it never raises the version byte without need.

#![expect(clippy::option_option, reason = "a term is unchanged, removed or set")]

use std::borrow::Cow;
use std::net::IpAddr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{CallerLimits, Exchange, Grab, ItemSku, OrderChange, PromotionChange, Replace};
use crate::codec::SentSince;
use crate::ids::{OrderId, Pin, PromotionId, UnixMs};
use crate::model::keys::RequestKey;
use crate::model::order::{Items, ReturnReason};
use crate::model::promotion::{CallerRate, Channel, Channels, Limits, Price, Rate};
use crate::model::waiting_list::WaitingList;
use crate::protocol;

/// The group, unless none of its fields is set.
fn if_set<G: Default + PartialEq>(group: G) -> Option<G> {
    (group != G::default()).then_some(group)
}

/// Every forwarded grab has the fields `O`, `P` and `I`. They are references for writing, because
/// a `Cow` costs hundreds of instructions for each grab.
#[derive(Serialize, Deserialize)]
struct EncodedGrab<'a, O = OrderId, P = Pin, I = Items> {
    order_id: O,
    pin: P,
    ip: IpAddr,
    channel: Channel,
    items: I,
    caller_limits: CallerLimits,
    #[serde(with = "SentSince::<{ protocol::FAIR_SALES }>")]
    options: Option<EncodedGrabOptions<'a>>,
    /// `is_cart_item` and `has_unknown_channel`.
    #[serde(with = "SentSince::<{ protocol::ORDER_OPTIONS }>")]
    flags: Option<(bool, bool)>,
}

#[derive(Serialize, Deserialize)]
struct EncodedGrabOptions<'a> {
    wait: bool,
    keys: Cow<'a, [RequestKey]>,
    #[serde(with = "SentSince::<{ protocol::CHECKOUT }>")]
    replace: Option<Cow<'a, Replace>>,
    #[serde(with = "SentSince::<{ protocol::ITEM_SKUS }>")]
    skus: Option<Cow<'a, [ItemSku]>>,
}

impl Serialize for Grab {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let has_skus = !self.skus.is_empty();
        let has_options = self.wait || !self.keys.is_empty() || self.replace.is_some() || has_skus;
        let options = has_options.then(|| EncodedGrabOptions {
            wait: self.wait,
            keys: Cow::Borrowed(&self.keys),
            replace: self.replace.as_deref().map(Cow::Borrowed),
            skus: has_skus.then(|| Cow::Borrowed(&self.skus[..])),
        });

        let encoded = EncodedGrab {
            order_id: &self.order_id,
            pin: &self.pin,
            ip: self.ip,
            channel: self.channel,
            items: &self.items,
            caller_limits: self.caller_limits,
            options,
            flags: if_set((self.is_cart_item, self.has_unknown_channel)),
        };
        encoded.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Grab {
    #[inline]
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let EncodedGrab { order_id, pin, ip, channel, items, caller_limits, options, flags } =
            EncodedGrab::deserialize(deserializer)?;

        let mut grab = Grab { caller_limits, ..Grab::new(order_id, pin, ip, channel, items) };
        (grab.is_cart_item, grab.has_unknown_channel) = flags.unwrap_or_default();
        if let Some(EncodedGrabOptions { wait, keys, replace, skus }) = options {
            grab.wait = wait;
            grab.keys = keys.into_owned();
            grab.replace = replace.map(|replace| Box::new(replace.into_owned()));
            grab.skus = skus.map_or_default(Cow::into_owned);
        }
        Ok(grab)
    }
}

#[derive(Serialize, Deserialize)]
struct EncodedOrderChange<'a> {
    order_id: Cow<'a, OrderId>,
    promotion_hint: Cow<'a, Option<PromotionId>>,
    items: Cow<'a, Items>,
    reason: ReturnReason,
    refund: bool,
    restock: bool,
    pay_by: Option<UnixMs>,
    pin: Cow<'a, Option<Pin>>,
    #[serde(with = "SentSince::<{ protocol::FAIR_SALES }>")]
    exchange: Option<Cow<'a, Exchange>>,
    /// `keep_price` and `to_front`.
    #[serde(with = "SentSince::<{ protocol::LIST_OPTIONS }>")]
    flags: Option<(bool, bool)>,
}

impl Serialize for OrderChange {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let encoded = EncodedOrderChange {
            order_id: Cow::Borrowed(&self.order_id),
            promotion_hint: Cow::Borrowed(&self.promotion_hint),
            items: Cow::Borrowed(&self.items),
            reason: self.reason,
            refund: self.refund,
            restock: self.restock,
            pay_by: self.pay_by,
            pin: Cow::Borrowed(&self.pin),
            exchange: self.exchange.as_ref().map(Cow::Borrowed),
            flags: if_set((self.keep_price, self.to_front)),
        };
        encoded.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for OrderChange {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let encoded = EncodedOrderChange::deserialize(deserializer)?;
        let (keep_price, to_front) = encoded.flags.unwrap_or_default();

        Ok(OrderChange {
            order_id: encoded.order_id.into_owned(),
            promotion_hint: encoded.promotion_hint.into_owned(),
            items: encoded.items.into_owned(),
            reason: encoded.reason,
            refund: encoded.refund,
            restock: encoded.restock,
            exchange: encoded.exchange.map(Cow::into_owned),
            keep_price,
            pay_by: encoded.pay_by,
            pin: encoded.pin.into_owned(),
            to_front,
        })
    }
}

#[derive(Serialize, Deserialize)]
struct EncodedPromotionChange<'a> {
    expected_version: Option<u64>,
    add_quantity: Option<i64>,
    title: Cow<'a, Option<String>>,
    starts_at: Option<Option<UnixMs>>,
    ends_at: Option<Option<UnixMs>>,
    limits: Cow<'a, Option<Limits>>,
    rate: Option<Option<Rate>>,
    payment_timeout_ms: Option<u64>,
    channels: Cow<'a, Option<Channels>>,
    price: Cow<'a, Option<Option<Price>>>,
    #[serde(with = "SentSince::<{ protocol::FAIR_SALES }>")]
    fair_sale: Option<EncodedFairSale<'a>>,
    #[serde(with = "SentSince::<{ protocol::REVISIONS }>")]
    import: Option<EncodedImport<'a>>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct EncodedFairSale<'a> {
    waiting_list: Option<Option<WaitingList>>,
    draw_at: Option<UnixMs>,
    pools: Cow<'a, Option<Vec<PromotionId>>>,
    caller_rate: Option<Option<CallerRate>>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct EncodedImport<'a> {
    quantity: Option<u64>,
    sku_ids: Cow<'a, Option<Vec<String>>>,
    kind: Option<u32>,
    #[serde(with = "SentSince::<{ protocol::CURRENT_STOCK }>")]
    caps_remaining: Option<()>,
}

impl Serialize for PromotionChange {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fair_sale = EncodedFairSale {
            waiting_list: self.waiting_list,
            draw_at: self.draw_at,
            pools: Cow::Borrowed(&self.pools),
            caller_rate: self.caller_rate,
        };
        let import = EncodedImport {
            quantity: self.imported_quantity,
            sku_ids: Cow::Borrowed(&self.sku_ids),
            kind: self.kind,
            caps_remaining: self.caps_remaining.then_some(()),
        };

        let encoded = EncodedPromotionChange {
            expected_version: self.expected_version,
            add_quantity: self.add_quantity,
            title: Cow::Borrowed(&self.title),
            starts_at: self.starts_at,
            ends_at: self.ends_at,
            limits: Cow::Borrowed(&self.limits),
            rate: self.rate,
            payment_timeout_ms: self.payment_timeout_ms,
            channels: Cow::Borrowed(&self.channels),
            price: Cow::Borrowed(&self.price),
            fair_sale: if_set(fair_sale),
            import: if_set(import),
        };
        encoded.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PromotionChange {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let encoded = EncodedPromotionChange::deserialize(deserializer)?;
        let fair_sale = encoded.fair_sale.unwrap_or_default();
        let import = encoded.import.unwrap_or_default();

        Ok(PromotionChange {
            expected_version: encoded.expected_version,
            add_quantity: encoded.add_quantity,
            imported_quantity: import.quantity,
            caps_remaining: import.caps_remaining.is_some(),
            pools: fair_sale.pools.into_owned(),
            title: encoded.title.into_owned(),
            kind: import.kind,
            sku_ids: import.sku_ids.into_owned(),
            price: encoded.price.into_owned(),
            starts_at: encoded.starts_at,
            ends_at: encoded.ends_at,
            payment_timeout_ms: encoded.payment_timeout_ms,
            channels: encoded.channels.into_owned(),
            limits: encoded.limits.into_owned(),
            rate: encoded.rate,
            caller_rate: fair_sale.caller_rate,
            waiting_list: fair_sale.waiting_list,
            draw_at: fair_sale.draw_at,
        })
    }
}
