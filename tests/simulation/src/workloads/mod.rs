//! Simulated clients. Each workload sends requests to random nodes and checks the responses.
//!
//! They buy, pay, cancel, exchange, join lists and draws, edit promotions, erase buyers, read the
//! feed and take backups. Sale requests are either pipelined on the fast path or sent as batches.

pub mod arrivals;
pub mod backups;
pub mod buyers;
pub mod card_changes;
pub mod checkouts;
pub mod concurrent_edits;
pub mod draws;
pub mod erasures;
pub mod fair_sales;
pub mod feed_reader;
pub mod flow_readers;
pub mod pipelines;
pub mod purchase_limits;
pub mod restock;
pub mod stop_resume;
pub mod ticket_sales;
pub mod timed_sales;
