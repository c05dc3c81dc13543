//! `qiang sink`: delivers flows to external systems.

mod database;
mod drivers;
mod erasure;
mod kafka;
mod migration;
mod recovery;
mod webhook;
