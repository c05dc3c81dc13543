//! Black-box tests of the `qiang-load` binary against the `qiang` binary. They check only exit
//! codes and output.
//!
//! Invariant: they test behaviour, never speed. A slow machine makes them slower but does not fail
//! them.

mod compare;
mod node;
mod proxy;
mod rehearsal;
#[cfg(target_os = "linux")]
mod signals;
mod tls;
mod usage;
mod workloads;
