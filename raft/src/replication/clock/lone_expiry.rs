//! Delays expiry on a primary data centre that continues alone. It cannot tell whether the other
//! data centre has failed or its own uplink has, so payments may be waiting that cannot reach it.
//!
//! A *contact* shows that they can: a grab, a confirm, or the return of the other data centre. An
//! order expires one hold after the first contact that follows its deadline. Reads and cancels are
//! no contact, because the site's own servers keep sending them.
//!
//! Invariant: a contact is never dated later than it happened, and a forgotten one can only delay
//! expiry. So a new leader starts without the grabs and confirms that the old one has seen.

// Holding all expiry instead would keep a sale sold out for as long as the other site is down.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use qiang_engine::{Command, UnixMs};

/// The longest delay. Without it, a sale that nobody visits would keep its unpaid orders for ever.
const DELAY_MS_MAX: u64 = 24 * 60 * 60 * 1000;

/// Contacts are kept in this many groups per hold. That bounds the memory, and lengthens a delay by
/// at most the span of one group.
const GROUPS_PER_HOLD: u64 = 1000;

/// Whether a grab or a confirm has arrived, with any result. Only a lone primary clears it, so
/// other clusters pay one read of an unchanging value.
#[derive(Debug, Default)]
pub struct BuyerContact(AtomicBool);

impl BuyerContact {
    #[inline]
    pub fn record(&self) {
        if !self.0.load(Ordering::Relaxed) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    /// Records a contact if one of these commands is one.
    #[inline]
    pub fn observe(&self, commands: &[Command]) {
        let is_contact = |command: &Command| {
            matches!(
                command.inner(),
                Command::Grab(_) | Command::Confirm { .. } | Command::Settle(_)
            ) && !command.is_cancel()
        };
        if !self.0.load(Ordering::Relaxed) && commands.iter().any(is_contact) {
            self.record();
        }
    }
}

/// What the committed site switches say.
#[derive(Debug, Clone, Copy)]
pub struct Isolation {
    pub is_alone: bool,
    /// When the primary last stopped being alone.
    pub rejoined_at: Option<UnixMs>,
}

/// The contacts that this leader has seen.
#[derive(Debug, Default)]
pub struct LoneExpiry {
    /// The first and the last time of each group of contacts within the last hold, oldest first.
    recent: VecDeque<(UnixMs, UnixMs)>,
    /// The latest contact before those. Orders that were due by then may expire.
    due_by: UnixMs,
    /// When the [`BuyerContact`] was last cleared.
    cleared_at: UnixMs,
    /// The last rejoin that is among the contacts.
    rejoined_at: Option<UnixMs>,
}

impl LoneExpiry {
    /// How long past its deadline an order must be to expire at `now`. Call it before the commands
    /// of every batch. `has_order_due_by` says whether an unpaid order was due at a given time.
    pub fn delay_ms(
        &mut self,
        now: UnixMs,
        hold_ms: u64,
        isolation: Isolation,
        buyers: &BuyerContact,
        has_order_due_by: impl FnOnce(UnixMs) -> bool,
    ) -> u64 {
        let Isolation { is_alone, rejoined_at } = isolation;
        let awaits_payments = |at: UnixMs| now < at.plus_ms(hold_ms) && has_order_due_by(at);
        if hold_ms == 0 || !(is_alone || rejoined_at.is_some_and(awaits_payments)) {
            return 0;
        }

        if now < self.cleared_at {
            // The clock was wrong, and so are the times of the contacts.
            *self = Self::default();
        }

        if buyers.0.swap(false, Ordering::Relaxed) {
            self.add(self.cleared_at, hold_ms);
        }
        self.cleared_at = now;

        if let Some(at) = rejoined_at.filter(|at| *at <= now && self.rejoined_at != Some(*at)) {
            self.rejoined_at = rejoined_at;
            self.add(at, hold_ms);
        }

        while let Some((_, last)) =
            self.recent.pop_front_if(|(_, last)| last.plus_ms(hold_ms) <= now)
        {
            self.due_by = self.due_by.max(last);
        }
        now.ms_since(self.due_by).min(DELAY_MS_MAX)
    }

    fn add(&mut self, at: UnixMs, hold_ms: u64) {
        match self.recent.back_mut() {
            Some((first, last)) if at <= first.plus_ms(hold_ms / GROUPS_PER_HOLD) => {
                *last = at.max(*last);
            }
            _ => self.recent.push_back((at, at)),
        }
    }
}

#[cfg(test)]
mod tests {
    use qiang_engine::command::Grab;
    use qiang_engine::order::{Item, Items};
    use qiang_engine::promotion::Channel;
    use qiang_engine::{OrderId, Pin, PromotionId};

    use super::*;

    const HOLD_MS: u64 = 120_000;
    const DEADLINE: UnixMs = UnixMs(10 * DELAY_MS_MAX);

    /// A leader with one unpaid order. Times are in milliseconds after its deadline.
    struct Leader {
        expiry: LoneExpiry,
        buyers: BuyerContact,
        isolation: Isolation,
        hold_ms: u64,
    }

    impl Leader {
        /// It has served a buyer before it went alone.
        fn alone() -> Self {
            Leader {
                expiry: LoneExpiry::default(),
                buyers: BuyerContact(AtomicBool::new(true)),
                isolation: Isolation { is_alone: true, rejoined_at: None },
                hold_ms: HOLD_MS,
            }
        }

        /// Runs a batch, and returns whether the order expires in it.
        fn expires_at(&mut self, ms: u64, commands: &[Command]) -> bool {
            let (now, is_due) = (DEADLINE.plus_ms(ms), |at| at >= DEADLINE);
            let delay_ms =
                self.expiry.delay_ms(now, self.hold_ms, self.isolation, &self.buyers, is_due);
            self.buyers.observe(commands);
            delay_ms <= ms
        }
    }

    fn confirm() -> [Command; 1] {
        [Command::Confirm {
            order_id: OrderId::new("other").unwrap(),
            promotion_hint: None,
            payment: None,
        }]
    }

    #[test]
    fn an_order_expires_one_hold_after_the_first_contact_that_follows_its_deadline() {
        let mut leader = Leader::alone();
        assert!(!leader.expires_at(1, &[]));
        for ms in [5 * HOLD_MS, 5 * HOLD_MS + 1_000, 6 * HOLD_MS - 1] {
            assert!(!leader.expires_at(ms, &confirm()));
        }
        assert!(leader.expires_at(6 * HOLD_MS, &[]));
    }

    #[test]
    fn a_grab_that_empties_its_order_is_no_contact() {
        let item = Item { promotion_id: PromotionId::new("A").unwrap(), quantity: 1 };
        for (items, is_contact) in [(Items::new(), false), (Items::from_iter([item]), true)] {
            let grab = [Command::Grab(Grab::new(
                OrderId::new("other").unwrap(),
                Pin::new("alice").unwrap(),
                [203, 0, 113, 9].into(),
                Channel::App,
                items,
            ))];
            let mut leader = Leader::alone();
            assert!(!leader.expires_at(1, &grab));
            assert_eq!(leader.expires_at(2 * HOLD_MS, &[]), is_contact);
        }
    }

    #[test]
    fn with_only_reads_an_order_expires_a_day_late() {
        let read =
            [Command::GetOrder { order_id: OrderId::new("other").unwrap(), promotion_hint: None }];
        let mut leader = Leader::alone();
        assert!(!leader.expires_at(1, &read));
        assert!(!leader.expires_at(DELAY_MS_MAX - 1, &read));
        assert!(leader.expires_at(DELAY_MS_MAX, &read));
    }

    #[test]
    fn a_rejoin_is_a_contact_even_for_a_new_leader_or_if_the_link_fails_again() {
        for is_alone in [false, true] {
            let mut leader = Leader::alone();
            let rejoined_at = Some(DEADLINE.plus_ms(HOLD_MS));
            leader.isolation = Isolation { is_alone, rejoined_at };
            assert!(!leader.expires_at(2 * HOLD_MS - 1, &[]));
            assert!(leader.expires_at(2 * HOLD_MS, &[]));
        }
    }

    #[test]
    fn a_rejoin_without_overdue_orders_delays_nothing() {
        let mut leader = Leader::alone();
        leader.isolation = Isolation { is_alone: false, rejoined_at: Some(UnixMs(DEADLINE.0 - 1)) };
        assert!(leader.expires_at(0, &[]));
    }

    #[test]
    fn a_hold_of_zero_turns_the_delay_off() {
        let mut leader = Leader::alone();
        leader.hold_ms = 0;
        assert!(leader.expires_at(0, &[]));
    }

    #[test]
    fn a_busy_sale_keeps_few_contacts() {
        let mut leader = Leader::alone();
        for ms in (0..2 * HOLD_MS).step_by(10) {
            leader.expires_at(ms, &confirm());
        }
        assert!(leader.expiry.recent.len() as u64 <= GROUPS_PER_HOLD + 1);
    }
}
