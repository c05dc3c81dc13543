//! Connections: the threads that serve them, TLS, what is read and written, and how long they may
//! be silent.

pub(crate) mod client;
pub(crate) mod idle;
pub(crate) mod probes;
pub(crate) mod workers;
