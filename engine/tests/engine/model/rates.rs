//! The model of rate limits. A window opens with the first attempt after the one before has passed.

use std::collections::BTreeMap;
use std::net::IpAddr;

use qiang_engine::command::{Basis, Code, Grab};
use qiang_engine::shard::DecisionContext;
use qiang_engine::{Pin, PromotionId, Rejection, UnixMs};

use super::Model;
use super::limits::network_of;

/// The length of the shared window of a promotion without a rate limit.
const WINDOW_MS_DEFAULT: u64 = 60_000;

/// The callers whose attempts a window counts. The window of one caller also depends on its length.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Callers {
    All,
    Pin(Pin, u64),
    Network(IpAddr, u64),
}

/// The windows of one promotion, each with its start and its attempts.
#[derive(Debug, Clone, Default)]
pub(super) struct Windows(BTreeMap<Callers, (UnixMs, u64)>);

impl Windows {
    fn current(&self, callers: &Callers, window_ms: u64, now: UnixMs) -> (UnixMs, u64) {
        let window = self.0.get(callers).copied();
        let window = window.filter(|(start, _)| *start <= now && now.0 < start.0 + window_ms);
        window.unwrap_or((now, 0))
    }
}

impl Model {
    pub(super) fn attempts(&self, promotion_id: &PromotionId, context: &DecisionContext) -> u64 {
        let sale = &self.sales[promotion_id];
        let rate = sale.terms.rate.or(context.default_rate);
        let window_ms = rate.map_or(WINDOW_MS_DEFAULT, |rate| rate.window_ms);
        sale.windows.current(&Callers::All, window_ms, context.now).1
    }

    /// Refuses when a window is used up, otherwise counts this attempt in every window.
    pub(super) fn attempt(
        &mut self,
        promotion_id: &PromotionId,
        grab: &Grab,
        context: &DecisionContext,
    ) -> Result<(), Rejection> {
        let sale = self.sales.get_mut(promotion_id).unwrap();
        let mut of_caller = Vec::new();
        if let Some(rate) = sale.terms.caller_rate {
            let (ms, network) = (rate.window_ms, network_of(grab.ip, &sale.terms.limits));
            let limits = [
                (Callers::Pin(grab.pin.clone(), ms), rate.per_pin),
                (Callers::Network(network, ms), rate.per_ip),
            ];
            for (callers, limit) in limits {
                of_caller.extend(limit.map(|limit| (callers, ms, u64::from(limit))));
            }
        }

        let rate = sale.terms.rate.or(context.default_rate);
        let own = rate.map(|rate| (rate.attempts * u64::from(context.rate_percent)).div_ceil(100));
        let limits = own.into_iter().chain(grab.caller_limits.attempts.map(u64::from));
        let window_ms = rate.map_or(WINDOW_MS_DEFAULT, |rate| rate.window_ms);
        let shared = vec![(Callers::All, window_ms, limits.min().unwrap_or(u64::MAX))];

        for windows in [&of_caller, &shared] {
            let used_up = windows.iter().filter_map(|(callers, ms, limit)| {
                let (start, attempts) = sale.windows.current(callers, *ms, context.now);
                (attempts >= *limit).then(|| start.0 + ms - context.now.0)
            });
            if let Some(retry_after_ms) = used_up.max() {
                let code = Code::RateLimited { retry_after_ms };
                let joins = grab.waits() && sale.terms.waiting_list.is_some();
                let is_sold_out = self.available(promotion_id) == 0 && !joins;
                return Err(Rejection {
                    basis: if is_sold_out { Basis::SoldOut } else { Basis::NoOrder },
                    ..Rejection::new(code, Some(promotion_id.clone()))
                });
            }
        }

        for (callers, ms, _) in of_caller.into_iter().chain(shared) {
            let (start, attempts) = sale.windows.current(&callers, ms, context.now);
            sale.windows.0.insert(callers, (start, attempts + 1));
        }
        Ok(())
    }

    /// A new leader starts new windows.
    pub fn forget_attempts(&mut self) {
        for sale in self.sales.values_mut() {
            sale.windows = Windows::default();
        }
    }

    /// Returns to an earlier state, as the leader does when the log refuses its changes. Attempts
    /// are not in the log, so they stay counted, unless their promotion was discarded.
    pub fn revert_to(&mut self, mut earlier: Model) {
        let discarded = &self.discards[earlier.discards.len()..];
        for (id, sale) in &mut earlier.sales {
            sale.windows = if discarded.contains(id) {
                Windows::default()
            } else {
                self.sales[id].windows.clone()
            };
        }
        *self = earlier;
    }
}
