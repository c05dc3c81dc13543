//! The business rules: promotions, grabs, carts, orders, deadlines and flows.

mod carts;
mod changed_orders;
mod corrected_sales;
mod deadlines;
mod events;
mod expiry_in_bulk;
mod flows;
mod found_orders;
mod grabs;
mod ids;
mod orders;
mod promotions;
mod timeline;
mod workload;
