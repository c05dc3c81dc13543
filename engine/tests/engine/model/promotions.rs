//! The model of promotions: their commands, counters and states.

use std::sync::Arc;

use qiang_engine::command::{Code, PromotionChange};
use qiang_engine::money::{Coverage, Revenue};
use qiang_engine::order::{OrderState, SubOrder};
use qiang_engine::promotion::{
    CloseReason, Counters, Promotion, PromotionState, PromotionView, Terms,
};
use qiang_engine::shard::DecisionContext;
use qiang_engine::waiting_list::Draw;
use qiang_engine::{Answer, PromotionId, Rejection, UnixMs};

use super::rates::Windows;
use super::{Model, Outcome, Sale, holds_units, open, refuse};

impl Model {
    pub(super) fn sale(&mut self, promotion_id: &PromotionId) -> Result<&mut Sale, Rejection> {
        match self.sales.get_mut(promotion_id) {
            Some(sale) => Ok(sale),
            None => refuse(Code::PromotionNotFound, Some(promotion_id)),
        }
    }

    pub(super) fn changeable(
        &mut self,
        promotion_id: &PromotionId,
        now: UnixMs,
    ) -> Result<&mut Sale, Rejection> {
        self.sale(promotion_id)?;
        match self.state(promotion_id, now) {
            PromotionState::Ended => refuse(Code::Ended, Some(promotion_id)),
            PromotionState::Deleted => refuse(Code::Deleted, Some(promotion_id)),
            _ => self.sale(promotion_id),
        }
    }

    pub(super) fn create(
        &mut self,
        promotion_id: &PromotionId,
        quantity: u64,
        terms: &Terms,
        context: &DecisionContext,
    ) -> Outcome {
        if let Some(sale) = self.sales.get(promotion_id) {
            if matches!(sale.closed, Some((CloseReason::Deleted, _))) {
                return refuse(Code::Deleted, Some(promotion_id));
            }
            // A retry has another seed.
            let timed = |terms: &Terms| Terms {
                draw: terms.draw.map(|draw| Draw::new(draw.at, [0; 32])),
                ..terms.clone()
            };
            let requested = [timed(terms), timed(&with_prefix(&Terms::default(), terms.clone()))];
            if sale.original != quantity || !requested.contains(&timed(&sale.created)) {
                return refuse(Code::PromotionExists, Some(promotion_id));
            }
            return Ok(self.view_answer(promotion_id, false, context));
        }

        check_draw(promotion_id, terms)?;
        self.check_pools(promotion_id, &terms.pools)?;

        let sale = Sale {
            terms: with_prefix(&Terms::default(), terms.clone()),
            created: terms.clone(),
            original: quantity,
            added: 0,
            stopped: false,
            closed: None,
            called_off_at: None,
            version: 1,
            created_at: context.now,
            granted: 0,
            returned: 0,
            purged: 0,
            payments: Vec::new(),
            windows: Windows::default(),
        };
        self.sales.insert(promotion_id.clone(), sale);
        Ok(self.view_answer(promotion_id, true, context))
    }

    pub(super) fn change(
        &mut self,
        promotion_id: &PromotionId,
        change: &PromotionChange,
        context: &DecisionContext,
    ) -> Outcome {
        let state = match self.sale(promotion_id) {
            Ok(_) => self.state(promotion_id, context.now),
            Err(refused) => return Err(refused),
        };
        if state == PromotionState::Deleted {
            return refuse(Code::Deleted, Some(promotion_id));
        }

        let remaining = self.remaining(promotion_id);
        let has_had_order = self.has_had_an_order(promotion_id);
        let sale = self.sale(promotion_id)?;
        let mut terms = sale.terms.clone();
        let PromotionChange {
            expected_version,
            add_quantity,
            title,
            starts_at,
            ends_at,
            limits,
            rate,
            payment_timeout_ms,
            channels,
            price,
            imported_quantity: _,
            caps_remaining: _,
            pools: _,
            kind: _,
            sku_ids: _,
            caller_rate: _,
            waiting_list: _,
            draw_at: _,
        } = change.clone();

        let version = sale.version;
        if expected_version.is_some_and(|expected| expected != version) {
            return refuse(Code::VersionConflict { version }, Some(promotion_id));
        }

        let goes_on = match ends_at {
            Some(end) => end.is_none_or(|end| end > context.now),
            None => false,
        };
        let stays_ended = state == PromotionState::Ended && !goes_on;
        if stays_ended && !(add_quantity.is_some_and(|add| add < 0) && keeps(&terms, change)) {
            return refuse(Code::Ended, Some(promotion_id));
        }

        if let Some(starts_at) = starts_at {
            let is_to_come = terms.starts_at.is_some_and(|start| start > context.now);
            let is_used = has_had_order || terms.draw.is_some_and(|draw| draw.drawn);
            if !is_to_come && is_used && starts_at != terms.starts_at {
                return refuse(Code::AlreadyStarted, Some(promotion_id));
            }
            terms.starts_at = starts_at;
        }

        terms.title = title.unwrap_or(terms.title);
        terms.ends_at = ends_at.unwrap_or(terms.ends_at);
        terms.limits = limits.unwrap_or(terms.limits);
        terms.rate = rate.unwrap_or(terms.rate);
        terms.payment_timeout_ms = payment_timeout_ms.unwrap_or(terms.payment_timeout_ms);
        terms.channels = channels.unwrap_or(terms.channels);
        terms.price = price.unwrap_or(terms.price);

        let imported_before = terms.imported_quantity.unwrap_or(sale.original);
        let imported = change.imported_quantity.unwrap_or(imported_before);
        terms.imported_quantity = change.imported_quantity.or(terms.imported_quantity);
        terms.sku_ids = change.sku_ids.clone().unwrap_or(terms.sku_ids);
        terms.kind = change.kind.unwrap_or(terms.kind);

        if let (Some(start), Some(end)) = (terms.starts_at, terms.ends_at)
            && end <= start
        {
            return refuse(Code::EndBeforeStart, Some(promotion_id));
        }
        let terms = self.with_extras(promotion_id, terms, change)?;

        let held = self.units(promotion_id, open);
        let sale = self.sale(promotion_id)?;
        let terms = with_prefix(&sale.terms, terms);
        let correction = if change.caps_remaining && imported != imported_before {
            let known = imported_before.max(remaining + held);
            let remaining_after = imported.min(remaining + imported.saturating_sub(known));
            i128::from(remaining_after) - i128::from(remaining)
        } else {
            i128::from(imported) - i128::from(imported_before)
        };
        let add = i128::from(add_quantity.unwrap_or(0)) + correction;
        if i128::from(remaining) + add < 0 {
            return refuse(Code::InsufficientRemaining { remaining }, Some(promotion_id));
        }
        if i128::from(sale.original) + i128::from(sale.added) + add > 1 << 31 {
            return refuse(Code::QuantityTooLarge, Some(promotion_id));
        }

        let is_reopened = !stays_ended && sale.closed.take().is_some();
        if add != 0 || terms != sale.terms || is_reopened {
            sale.added += i64::try_from(add).unwrap();
            sale.terms = terms;
            sale.version += 1;
        }
        Ok(self.view_answer(promotion_id, false, context))
    }

    fn with_extras(
        &self,
        promotion_id: &PromotionId,
        mut terms: Terms,
        change: &PromotionChange,
    ) -> Result<Terms, Rejection> {
        terms.waiting_list = change.waiting_list.unwrap_or(terms.waiting_list);
        terms.caller_rate = change.caller_rate.unwrap_or(terms.caller_rate);

        if let Some(at) = change.draw_at {
            match &mut terms.draw {
                Some(draw) if !draw.drawn || draw.at == at => draw.at = at,
                _ => return refuse(Code::InvalidDraw, Some(promotion_id)),
            }
        }
        check_draw(promotion_id, &terms)?;

        let is_outside = |terms: &Terms| match terms.draw {
            Some(draw) if !draw.drawn => {
                Some(draw.at) <= terms.starts_at || terms.ends_at.is_some_and(|end| end <= draw.at)
            }
            _ => false,
        };
        if is_outside(&terms) && !is_outside(&self.sales[promotion_id].terms) {
            return refuse(Code::InvalidDraw, Some(promotion_id));
        }

        if let Some(pools) = change.pools.clone().filter(|pools| *pools != terms.pools) {
            if self.has_had_an_order(promotion_id) {
                return refuse(Code::PoolsFixed, Some(promotion_id));
            }
            self.check_pools(promotion_id, &pools)?;
            terms.pools = pools;
        }
        Ok(terms)
    }

    pub(super) fn discard(
        &mut self,
        promotion_id: &PromotionId,
        context: &DecisionContext,
    ) -> Outcome {
        self.sale(promotion_id)?;
        let mut others = self.sales.values();
        let is_pool = others.any(|sale| sale.terms.pools.contains(promotion_id));
        if is_pool || self.has_had_an_order(promotion_id) {
            return refuse(Code::PromotionInUse, Some(promotion_id));
        }
        let mut view = Box::new(self.view(promotion_id, context));
        view.promotion.closed = Some((CloseReason::Deleted, context.now));
        view.promotion.version += 1;
        view.attempts = 0;
        self.sales.remove(promotion_id);
        self.discards.push(promotion_id.clone());
        let created = false;
        Ok(Answer::Promotion { view, created })
    }

    /// Records that the promotion has ended.
    pub fn end(&mut self, promotion_id: &PromotionId, now: UnixMs) {
        let sale = self.sales.get_mut(promotion_id).unwrap();
        assert!(sale.closed.is_none(), "{promotion_id} was closed before");
        assert!(sale.terms.ends_at.is_some_and(|end| end <= now));
        sale.closed = Some((CloseReason::Ended, now));
        sale.version += 1;
    }

    /// The promotions that are past their end time but not closed yet.
    pub fn overdue(&self, now: UnixMs) -> Vec<PromotionId> {
        let is_over = |sale: &Sale| sale.terms.ends_at.is_some_and(|end| end <= now);
        let sales = self.sales.iter();
        let overdue = sales.filter(|(_, sale)| sale.closed.is_none() && is_over(sale));
        overdue.map(|(id, _)| id.clone()).collect()
    }

    pub(super) fn units(
        &self,
        promotion_id: &PromotionId,
        counts: impl Fn(&SubOrder) -> bool,
    ) -> u64 {
        let orders = self.orders.values().filter(|order| counts(order));
        orders.map(|order| self.units_of(order, promotion_id)).sum()
    }

    /// The offered units minus the reserved and paid ones. Panics on overselling.
    pub fn remaining(&self, promotion_id: &PromotionId) -> u64 {
        let sale = &self.sales[promotion_id];
        let offered = i128::from(sale.original) + i128::from(sale.added);
        let out = self.units(promotion_id, holds_units) + sale.purged;
        u64::try_from(offered - i128::from(out)).expect("more was granted than was offered")
    }

    pub(super) fn state(&self, promotion_id: &PromotionId, now: UnixMs) -> PromotionState {
        let sale = &self.sales[promotion_id];
        if matches!(sale.closed, Some((CloseReason::Deleted, _))) {
            PromotionState::Deleted
        } else if sale.closed.is_some() || sale.terms.ends_at.is_some_and(|end| end <= now) {
            PromotionState::Ended
        } else if sale.stopped {
            PromotionState::Stopped
        } else if sale.terms.starts_at.is_some_and(|start| start > now) {
            PromotionState::Scheduled
        } else if self.available(promotion_id) == 0 {
            PromotionState::SoldOut
        } else {
            PromotionState::Active
        }
    }

    pub fn view(&self, promotion_id: &PromotionId, context: &DecisionContext) -> PromotionView {
        let sale = &self.sales[promotion_id];
        let paid = |order: &SubOrder| matches!(order.state, OrderState::Confirmed { .. });
        let waiting_orders = u32::try_from(self.waiting_orders(promotion_id).len()).unwrap();
        let mut view = PromotionView {
            promotion: Promotion {
                id: promotion_id.clone(),
                terms: Arc::new(sale.terms.clone()),
                created_terms: Arc::new(sale.created.clone()),
                counters: Counters {
                    original: sale.original,
                    added: sale.added,
                    remaining: self.remaining(promotion_id),
                    held: self.units(promotion_id, open),
                    confirmed: self.units(promotion_id, paid) + sale.purged,
                    granted: sale.granted,
                    returned: sale.returned,
                },
                stopped: sale.stopped,
                closed: sale.closed,
                version: sale.version,
                created_at: sale.created_at,
                revenue: Revenue::of(sale.payments.iter().copied(), Coverage::Complete),
                called_off_at: sale.called_off_at,
            },
            attempts: self.attempts(promotion_id, context),
            waiting: sale.terms.waiting_list.map(|_| waiting_orders),
            pool_remaining: None,
            kept: None,
            pools: None,
        };

        let pool = |id| self.sales.contains_key(id).then(|| self.view(id, context));
        view.set_pools(&sale.terms.pools.iter().map(pool).collect::<Vec<_>>());
        view.limit_to_protocol(context.protocol_version);
        PromotionView { pool_remaining: self.pool_remaining(promotion_id), ..view }
    }

    pub(super) fn view_answer(
        &self,
        promotion_id: &PromotionId,
        created: bool,
        context: &DecisionContext,
    ) -> Answer {
        let view = Box::new(self.view(promotion_id, context));
        Answer::Promotion { view, created }
    }

    pub fn promotion_ids(&self) -> impl Iterator<Item = &PromotionId> {
        self.sales.keys()
    }
}

fn check_draw(promotion_id: &PromotionId, terms: &Terms) -> Result<(), Rejection> {
    if terms.draw.is_some_and(|draw| !draw.drawn) && terms.waiting_list.is_none() {
        return refuse(Code::InvalidDraw, Some(promotion_id));
    }
    Ok(())
}

/// Whether every term that the change states already has that value.
fn keeps(terms: &Terms, change: &PromotionChange) -> bool {
    fn is_kept<T: PartialEq>(stated: Option<&T>, current: &T) -> bool {
        stated.is_none_or(|stated| stated == current)
    }
    let pending_draw_at = terms.pending_draw().map(|draw| draw.at);

    is_kept(change.title.as_ref(), &terms.title)
        && is_kept(change.starts_at.as_ref(), &terms.starts_at)
        && is_kept(change.ends_at.as_ref(), &terms.ends_at)
        && is_kept(change.limits.as_ref(), &terms.limits)
        && is_kept(change.rate.as_ref(), &terms.rate)
        && is_kept(change.payment_timeout_ms.as_ref(), &terms.payment_timeout_ms)
        && is_kept(change.channels.as_ref(), &terms.channels)
        && is_kept(change.price.as_ref(), &terms.price)
        && is_kept(change.waiting_list.as_ref(), &terms.waiting_list)
        && pending_draw_at.is_none_or(|at| is_kept(change.draw_at.as_ref(), &at))
        && is_kept(change.pools.as_ref(), &terms.pools)
        && is_kept(change.caller_rate.as_ref(), &terms.caller_rate)
        && is_kept(change.imported_quantity.map(Some).as_ref(), &terms.imported_quantity)
        && is_kept(change.sku_ids.as_ref(), &terms.sku_ids)
        && is_kept(change.kind.as_ref(), &terms.kind)
}

/// A new limit per IP address counts /64 networks, unless the terms have a prefix.
fn with_prefix(before: &Terms, mut terms: Terms) -> Terms {
    let [old, new] = [before, &terms]
        .map(|terms| [terms.limits.per_ip, terms.caller_rate.and_then(|rate| rate.per_ip)]);
    if old.iter().zip(new).any(|(old, new)| old.is_none() && new.is_some()) {
        terms.limits.ipv6_prefix.get_or_insert(64);
    }
    terms
}
