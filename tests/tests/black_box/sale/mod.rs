//! The business rules: promotions, grabs, carts, orders, deadlines and flows.

mod batches;
mod carts;
mod changes;
mod channels;
mod checkout;
mod deadlines;
pub(crate) mod erasure;
mod event_filters;
mod events;
mod expiry_hold;
mod expiry_in_bulk;
mod flows;
mod grabs;
mod ids;
pub(crate) mod money;
mod one_path;
mod order_changes;
mod order_search;
mod orders;
mod pool_warnings;
mod promotion_changes;
mod promotion_search;
mod promotion_warnings;
mod promotions;
mod settle;
mod timeline;
mod workload;
