//! The rate limit for each pin and IP address.
//!
//! Invariant: an attempt counts towards the caller's limit if and only if it counts towards the
//! promotion's shared limit. A grab that either limit refuses counts towards neither.

use std::iter::zip;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::caller_windows::{Allowance, CallerWindows, LimitedCaller};
use super::index::KeyHasher;
use super::numbers::PromotionNumber;
use crate::ids::UnixMs;
use crate::model::command::Grab;
use crate::model::promotion::Terms;
use crate::shard::{ip_bytes, network_of};

/// A shard's rate limit windows. Its clones and its published promotions share them. The shard's
/// actor uses them, and so do the threads that refuse grabs early.
#[derive(Debug, Clone)]
pub(crate) struct CallerAttempts(Arc<CallerTables>);

#[derive(Debug)]
struct CallerTables {
    hasher: KeyHasher,
    /// Pins and IP addresses have separate tables, so a flood of pins from one address cannot evict
    /// that address's window.
    windows: Mutex<[CallerWindows; 2]>,
}

/// The pin and the IP address of one grab, as callers of one promotion.
pub(crate) struct Callers<'a> {
    tables: &'a CallerTables,
    /// Each is `None` if it has no rate limit.
    limited: [Option<LimitedCaller>; 2],
}

impl CallerAttempts {
    pub(crate) fn new(hasher: KeyHasher) -> Self {
        let windows = Mutex::default();
        CallerAttempts(Arc::new(CallerTables { hasher, windows }))
    }

    /// The callers of a grab in the promotion with this number, generation and terms. `None` if the
    /// promotion has no rate limit per caller.
    #[inline(never)]
    pub(crate) fn callers(
        &self,
        number: PromotionNumber,
        generation: u32,
        terms: &Terms,
        grab: &Grab,
    ) -> Option<Callers<'_>> {
        let rate = terms.caller_rate.as_ref()?;

        let scope = (number, generation, rate.window_ms);
        let caller = |attempts_max: Option<u32>, name: &[u8]| {
            attempts_max.map(|attempts_max| LimitedCaller {
                hash: self.0.hasher.hash_value((scope, name)),
                window_ms: rate.window_ms,
                attempts_max,
            })
        };

        let network = network_of(grab.ip, terms.limits.ipv6_prefix);
        let (ip, length) = ip_bytes(network.map_or(grab.ip, IpAddr::V6));
        Some(Callers {
            tables: &self.0,
            limited: [
                caller(rate.per_pin, grab.pin.as_bytes()),
                caller(rate.per_ip, &ip[..length]),
            ],
        })
    }
}

impl Callers<'_> {
    /// The stricter of the pin's and the IP address's allowance. `None` if neither has a limit.
    pub(crate) fn allowance(&self, now: UnixMs) -> Option<Allowance> {
        let tables = self.lock();
        let allowance_of = |(windows, caller): (&CallerWindows, Option<LimitedCaller>)| {
            Some(windows.allowance(caller?, now))
        };
        zip(tables.iter(), self.limited).filter_map(allowance_of).reduce(Allowance::stricter)
    }

    /// Counts an attempt of the pin and of the IP address.
    pub(crate) fn count(&self, now: UnixMs) {
        let mut tables = self.lock();
        for (windows, caller) in zip(tables.iter_mut(), self.limited) {
            if let Some(caller) = caller {
                windows.count(caller, now);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, [CallerWindows; 2]> {
        self.tables.windows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
