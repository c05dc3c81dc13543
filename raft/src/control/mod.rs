//! How the cluster comes to be as it should be: what operators ask, and what nodes do for it.

pub mod admin;
pub mod heartbeats;
pub mod leader_transfer;
mod membership;
mod node_numbers;
mod node_replacement;
pub mod reconcile;
pub mod recover;
pub mod witness;
