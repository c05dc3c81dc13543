//! Responses, error documents and JSON views.

pub(crate) mod audit_json;
pub(crate) mod change_json;
pub(crate) mod flow_lines;
pub(crate) mod money_json;
mod order_extras;
mod order_flows;
pub(crate) mod order_view;
pub(crate) mod problem;
pub(crate) mod promotion_view;
mod refusals;
pub(crate) mod response;
pub(crate) mod snapshot_lines;
pub(crate) mod streamed;
pub(crate) mod time;
