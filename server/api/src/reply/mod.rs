//! Responses, error documents and JSON views.
//!
//! The node writes these types, and the command line and the programs read them. A reader may talk
//! to an older or a newer node, so three rules apply. A field added after the first release is an
//! `Option` or has `#[serde(default)]`. Unknown fields are ignored. States and reasons are strings,
//! not enums.

use std::borrow::Cow;

pub mod audit_view;
pub mod availability_view;
pub mod change_json;
pub mod checks_view;
pub mod cluster_view;
pub mod cursor;
mod exchange_flow;
pub mod flow_kind;
pub mod flow_lines;
pub mod generation_view;
mod grant_flow;
pub mod json_writer;
pub mod live_view;
pub mod money_json;
pub mod order_extras;
pub mod order_view;
pub mod paid_orders;
pub mod plan_view;
pub mod pool_warning;
pub mod problem;
pub mod promotion_view;
mod refusals;
pub mod response;
pub mod settlement_view;
pub mod snapshot_lines;
pub mod streamed;
pub mod time;
pub mod timeline_view;

/// A string that is borrowed when a node writes it, and owned when a client reads it.
pub type Text<'a> = Cow<'a, str>;

#[cfg(test)]
mod reading_tests;
