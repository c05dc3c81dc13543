//! What every layer uses: connections between nodes, the cluster's desired state, settings, the
//! memory and disk budgets, and the async runtime.
//!
//! This bottom layer imports no other layer.

pub(crate) mod cluster;
pub(crate) mod disk;
pub(crate) mod health_state;
pub(crate) mod memory;
pub(crate) mod options;
pub mod peer;
pub mod runtime;
