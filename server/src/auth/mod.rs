//! Who may ask for what.

mod caller;
mod certificate;
mod door;
pub(crate) mod host;
mod roles;
pub(crate) mod tls;

pub(crate) use caller::{Caller, SEC_FETCH_SITE};
pub use door::{Door, DoorError};
