//! An order's state on one shard, packed into one byte. [`OrderOnShard::step`] defines the valid
//! transitions.

/// The state of an order on a shard. Later states compare greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum PartState {
    /// The order does not exist, or was aborted.
    #[default]
    Nothing,
    /// Tentatively reserved for a multi-shard order.
    Tentative,
    /// Granted and unpaid.
    Held,
    /// Paid.
    Confirmed,
    /// Released, or cancelled before its grab and therefore never to be granted.
    Returned,
}

impl PartState {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            PartState::Nothing => "nothing",
            PartState::Tentative => "tentative",
            PartState::Held => "held",
            PartState::Confirmed => "confirmed",
            PartState::Returned => "returned",
        }
    }
}

const STATES: [PartState; 5] = [
    PartState::Nothing,
    PartState::Tentative,
    PartState::Held,
    PartState::Confirmed,
    PartState::Returned,
];
const STATE_MASK: u8 = 0b111;
const GRANTED: u8 = 1 << 3;
const CONFIRMED: u8 = 1 << 4;

/// An order's current state on a shard, and whether it was ever granted or confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct OrderOnShard(u8);

impl OrderOnShard {
    pub(super) fn state(self) -> PartState {
        STATES[usize::from(self.0 & STATE_MASK)]
    }

    /// Whether it was ever held.
    pub(super) fn was_granted(self) -> bool {
        self.0 & GRANTED != 0
    }

    /// Whether it was ever paid.
    pub(super) fn was_confirmed(self) -> bool {
        self.0 & CONFIRMED != 0
    }

    /// Changes the state. An invalid transition returns an error and changes nothing.
    pub(super) fn step(&mut self, to: PartState) -> Result<(), ()> {
        let allowed = matches!(
            (self.state(), to),
            (PartState::Nothing, PartState::Tentative | PartState::Held | PartState::Returned)
                | (
                    PartState::Tentative,
                    PartState::Held | PartState::Nothing | PartState::Returned
                )
                | (PartState::Held, PartState::Confirmed | PartState::Returned)
                | (PartState::Confirmed, PartState::Returned)
        );
        if !allowed {
            return Err(());
        }

        self.0 = (self.0 & !STATE_MASK) | to as u8;
        match to {
            PartState::Held => self.0 |= GRANTED,
            PartState::Confirmed => self.0 |= CONFIRMED,
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_is_granted_once_and_returned_once() {
        let mut part = OrderOnShard::default();
        assert_eq!(part.step(PartState::Held), Ok(()));
        assert_eq!(part.step(PartState::Held), Err(()));
        assert_eq!(part.step(PartState::Tentative), Err(()));
        assert_eq!(part.step(PartState::Confirmed), Ok(()));
        assert_eq!(part.step(PartState::Returned), Ok(()));
        assert_eq!(part.step(PartState::Returned), Err(()));
        assert_eq!(part.step(PartState::Held), Err(()));
        assert!(part.was_granted() && part.was_confirmed());
    }

    #[test]
    fn an_aborted_order_may_be_retried() {
        let mut part = OrderOnShard::default();
        assert_eq!(part.step(PartState::Tentative), Ok(()));
        assert_eq!(part.step(PartState::Nothing), Ok(()));
        assert!(!part.was_granted());
        assert_eq!(part.step(PartState::Tentative), Ok(()));
        assert_eq!(part.step(PartState::Held), Ok(()));
        assert!(part.was_granted());
    }

    #[test]
    fn a_cancel_in_advance_forbids_the_grant() {
        let mut part = OrderOnShard::default();
        assert_eq!(part.step(PartState::Returned), Ok(()));
        assert_eq!(part.step(PartState::Held), Err(()));
        assert!(!part.was_granted());
    }
}
