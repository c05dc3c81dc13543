//! Request parsing: route, query and body, validated strictly and limited in size.

pub mod availability_query;
pub mod batch_body;
pub mod cancel_reason;
pub mod change_types;
pub mod channels;
pub mod grab_body;
mod items;
pub mod json;
pub mod keys;
pub mod offer;
pub mod order_body;
pub mod order_change_body;
pub mod paid_orders_body;
pub mod promotion_body;
pub mod query;
pub mod route;
pub mod sale_request;
pub mod settle_body;

/// With the value `true`, a restored cluster admits an admin's change of an order before its
/// take-over.
pub const RECOVERY_HEADER: &str = "qiang-recovery";
