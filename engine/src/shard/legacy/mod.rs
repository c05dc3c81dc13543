//! Support for data that earlier formats wrote. It is read forever and never written.

mod earlier_refunds;
mod old_prices;
pub(super) mod two_phase_commit;
