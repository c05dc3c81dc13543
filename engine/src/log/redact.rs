//! Removes erased accounts from flows and events while they are read.
//!
//! Invariant: the matches are exhaustive, so a new kind of record or event does not compile until
//! this module handles it.

use crate::ids::Pin;
use crate::log::change::{ChangeEvent, OrderEvent, OrderEventKind};
use crate::log::erasure::{ERASED_IP, ErasedPins, remove_keys};
use crate::log::record::{FlowRecord, OrderReplaced};

impl ErasedPins {
    /// Redacts only the fields that the record's flow shows. `index` is the record's log index.
    pub fn redact_flow(&self, index: u64, record: &mut FlowRecord) {
        match record {
            FlowRecord::Granted(granted) | FlowRecord::GrantedTogether(granted) => {
                if self.redact_pin(index, &mut granted.pin) {
                    granted.ip = ERASED_IP;
                }
            }
            FlowRecord::Placed(placed) => {
                if self.redact_pin(index, &mut placed.grant.pin) {
                    placed.grant.ip = ERASED_IP;
                    placed.keys.clear();
                }
            }
            FlowRecord::OrderReplaced(replaced) => self.redact_replaced(index, replaced),
            FlowRecord::OrderChanged(changed) => {
                if let Some((_, after)) = &mut changed.pin {
                    self.redact_pin(index, after);
                }
            }
            // These store whole orders so that they can be reverted. Their flows show only ids.
            FlowRecord::Undone { .. }
            | FlowRecord::Forgotten { .. }
            | FlowRecord::OrdersErased(_)
            // These have no buyer.
            | FlowRecord::PromotionCreated { .. }
            | FlowRecord::PromotionChanged(_)
            | FlowRecord::PromotionClosed { .. }
            | FlowRecord::PromotionCalledOff(_)
            | FlowRecord::PromotionReopened { .. }
            | FlowRecord::PromotionForgotten { .. }
            | FlowRecord::PromotionPlanned(_)
            | FlowRecord::RevenueCounted(_)
            | FlowRecord::Posted(_)
            | FlowRecord::Sealed { .. }
            | FlowRecord::Confirmed { .. }
            | FlowRecord::Returned { .. }
            | FlowRecord::Told { .. }
            | FlowRecord::PinErased(_)
            | FlowRecord::Checkpoint { .. } => {}
        }
    }

    fn redact_replaced(&self, index: u64, replaced: &mut OrderReplaced) {
        let shown_keys: Vec<_> = replaced.new_keys().cloned().collect();
        let mut is_redacted = false;
        for order in replaced.before.iter_mut().chain([&mut replaced.after]) {
            let granted_to = order.as_granted.as_deref().map(|granted| &granted.pin);
            let owner = order.buyer.as_ref().map(|buyer| &buyer.pin);
            let erased_pins: Vec<_> = granted_to
                .into_iter()
                .chain(owner)
                .filter(|pin| self.covers(index, pin))
                .cloned()
                .collect();

            for pin in erased_pins {
                *order = order.without(&pin);
                is_redacted = true;
            }
        }

        // If the exchange changed the owner, redaction may have removed keys from `before` only.
        // Readers would then see those keys in `after` as newly added, so remove them there too.
        if is_redacted && let Some(extras) = &mut replaced.after.extras {
            extras.keys.retain(|key| shown_keys.contains(key));
        }
    }

    /// Redacts an event of the log entry at `index`.
    pub fn redact_event(&self, index: u64, event: &mut ChangeEvent) {
        match event {
            ChangeEvent::Order(order) => self.redact_order_event(index, order),
            ChangeEvent::PromotionCreated(_)
            | ChangeEvent::PromotionChanged(_)
            | ChangeEvent::PromotionClosed { .. }
            | ChangeEvent::PromotionCalledOff(_)
            | ChangeEvent::BuyerErased(_) => {}
        }
    }

    fn redact_order_event(&self, index: u64, event: &mut OrderEvent) {
        let is_erased = event.pin.take_if(|pin| self.covers(index, pin)).is_some();
        if is_erased {
            remove_keys(&mut event.extras);
        }

        match &mut event.kind {
            OrderEventKind::Waiting { ip, .. } if is_erased => *ip = ERASED_IP,
            OrderEventKind::Granted { ip, .. } if is_erased => *ip = None,
            OrderEventKind::Changed { previous_pin, .. } => {
                previous_pin.take_if(|pin| self.covers(index, pin));
            }
            OrderEventKind::Waiting { .. }
            | OrderEventKind::Granted { .. }
            | OrderEventKind::WaitingChanged { .. }
            | OrderEventKind::Confirmed
            | OrderEventKind::Returned { .. } => {}
        }
    }

    /// Replaces the pin with the placeholder if it was erased. Returns whether it did.
    fn redact_pin(&self, index: u64, pin: &mut Pin) -> bool {
        let is_erased = self.covers(index, pin);
        if is_erased {
            *pin = Pin::erased();
        }
        is_erased
    }
}
