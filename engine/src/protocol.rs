//! The versions of what nodes write for each other and say to each other.
//!
//! Invariant: a cluster speaks the newest protocol that all of its nodes know, and what came with a
//! later one is neither written nor sent. So nodes are upgraded one after another. Whatever a
//! program knows it reads at any time: another node may hear sooner that all know it.

/// The oldest protocol that this program speaks.
pub const OLDEST: u16 = 12;

/// The newest protocol that this program speaks.
pub const NEWEST: u16 = 13;
