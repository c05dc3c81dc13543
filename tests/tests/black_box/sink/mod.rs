//! `qiang sink`: delivers flows to external systems.

mod checkout;
pub(crate) mod database;
mod drivers;
mod erasure;
mod fair_sales;
mod kafka;
mod migration;
mod money;
mod pools;
mod recovery;
mod reuse;
mod webhook;
