//! Who may ask for what.

pub(crate) mod caller;
mod certificate;
pub(crate) mod door;
pub(crate) mod host;
mod roles;
