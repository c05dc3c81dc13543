//! Support for data in earlier formats. Those formats stay readable, but are no longer written.

mod earlier_refunds;
mod old_prices;
pub(super) mod two_phase_commit;
