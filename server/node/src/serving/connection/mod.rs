//! Connection handling: streams, worker threads, idle timeouts and disconnect probes.

pub(crate) mod client;
pub(crate) mod idle;
pub(crate) mod linger;
pub(crate) mod probes;
pub(crate) mod stream;
pub(crate) mod workers;
