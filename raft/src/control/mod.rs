//! The control plane: administrative operations, and the tasks that move the cluster towards its
//! desired state.

pub mod admin;
pub mod audit;
mod first_revision;
pub mod heartbeats;
pub mod leader_transfer;
mod membership;
mod node_numbers;
mod node_replacement;
mod quorum_loss;
pub mod reconcile;
pub mod recover;
pub mod witness;
