//! `qiang sink`: delivers flows to external systems.

mod database;
mod kafka;
mod webhook;
