//! Support for data that earlier formats wrote. It is read forever and never written.

pub(super) mod two_phase_commit;
