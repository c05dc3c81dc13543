//! Commands that start nodes or check their health.

pub(super) mod demo;
pub(super) mod health;
pub(super) mod reload;
pub(super) mod serve;
