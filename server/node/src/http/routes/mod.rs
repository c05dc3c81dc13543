//! The route handlers, one module per group of routes.

pub(crate) mod audit;
pub(crate) mod availability;
mod availability_events;
mod change_tracker;
pub(crate) mod changes;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod console;
pub(crate) mod downloads;
pub(crate) mod events;
pub(crate) mod feed_snapshot;
pub(crate) mod flows;
pub(crate) mod health;
pub(crate) mod openapi;
pub(crate) mod orders;
pub(crate) mod paid_orders;
pub(crate) mod pins;
pub(crate) mod promotions;
pub(crate) mod timeline;
pub(crate) mod token;
