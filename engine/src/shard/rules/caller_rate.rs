//! The rate limit for each pin and IP address.
//!
//! Invariant: an attempt counts towards the caller's limit if and only if it counts towards the
//! promotion's shared limit. A grab that either limit refuses counts towards neither.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::command::Grab;
use crate::ids::UnixMs;
use crate::promotion::CallerRate;
use crate::shard::state::caller_windows::{CallerWindows, LimitedCaller};
use crate::shard::{Shard, ip_bytes};

/// A shard's rate limit windows. Pins and IP addresses have separate tables, so a flood of pins
/// from one address cannot evict that address's window. Clones of the shard share the tables.
///
/// Only the shard's actor takes the lock. The lock allows counting attempts through `&Shard`.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallerAttempts(Arc<Mutex<[CallerWindows; 2]>>);

impl CallerAttempts {
    fn lock(&self) -> MutexGuard<'_, [CallerWindows; 2]> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shard {
    /// If the grab's pin or IP address has reached its rate limit, returns the milliseconds until
    /// neither is limited.
    #[inline(never)]
    pub(crate) fn caller_used_up(
        &self,
        number: u32,
        rate: &CallerRate,
        grab: &Grab,
        now: UnixMs,
    ) -> Option<u64> {
        let tables = self.caller_attempts.lock();
        let callers = tables.iter().zip(self.callers(number, rate, grab));
        let left_ms = callers.filter_map(|(windows, caller)| windows.used_up(caller?, now));
        left_ms.max()
    }

    /// Counts an attempt of the grab's pin and IP address.
    #[inline(never)]
    pub(crate) fn count_caller(&self, number: u32, rate: &CallerRate, grab: &Grab, now: UnixMs) {
        let mut tables = self.caller_attempts.lock();
        for (windows, caller) in tables.iter_mut().zip(self.callers(number, rate, grab)) {
            if let Some(caller) = caller {
                windows.count(caller, now);
            }
        }
    }

    /// The grab's pin and IP address as callers. Each is `None` if it has no rate limit.
    fn callers(&self, number: u32, rate: &CallerRate, grab: &Grab) -> [Option<LimitedCaller>; 2] {
        let scope = (number, self.promotions.generation(number), rate.window_ms);
        let caller = |attempts_max: Option<u32>, name: &[u8]| {
            attempts_max.map(|attempts_max| LimitedCaller {
                hash: self.hasher.hash_value((scope, name)),
                window_ms: rate.window_ms,
                attempts_max,
            })
        };
        let (ip, length) = ip_bytes(self.counted_ip(number, grab.ip));
        [
            caller(rate.per_pin, grab.pin.as_bytes()),
            caller(rate.per_ip, &ip[..length]),
        ]
    }
}
