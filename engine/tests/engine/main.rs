//! The engine's integration tests, in one binary. They cover decisions, revert and replay, and
//! check that the stored formats and shard routing of released versions do not change.

#![expect(
    clippy::unwrap_used,
    reason = "a panic in a test is the report, also in what its tests share"
)]

mod against_model;
mod audit;
mod capacity;
mod changes;
mod channels;
mod checkout;
mod codes;
mod concurrent_filter;
mod deadlines;
mod discards;
mod draws;
mod driver;
mod early_refusal;
mod erasure;
mod fair_sale_records;
mod fair_sales;
mod key_filter;
mod legacy_orders;
mod limits;
mod model;
mod multi_shard_orders;
mod old_logs;
mod order_search;
mod plans;
mod protocol_gate;
mod records;
mod recover;
mod replay;
mod required_shards;
mod retention;
mod revisions;
mod routing;
mod sale_script;
mod scenario;
mod script;
mod sequenced_shards;
mod sequencer_script;
mod settle;
mod settle_loop;
mod shard_script;
mod short_encoding;
mod support;
mod take_over;
mod terms_size;
mod transcripts;
mod values;
mod whole_orders;
