//! How the cluster comes to be as it should be: what operators ask, and what nodes do for it.

pub mod beats;
mod former;
pub mod leader_transfer;
mod membership;
mod numbers;
pub mod operate;
pub mod reconcile;
pub mod recover;
pub mod witness;
