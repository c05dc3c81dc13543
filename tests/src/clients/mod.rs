//! Clients for each of a node's interfaces.

pub(crate) mod api;
mod batched;
pub(crate) mod browser;
pub(crate) mod changes;
pub(crate) mod cli;
mod elections;
pub(crate) mod events;
pub(crate) mod flows;
pub(crate) mod http;
mod prompts;
pub(crate) mod raw;
pub(crate) mod redis;
