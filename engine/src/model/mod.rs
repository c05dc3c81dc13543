//! The data types of a sale, and the commands that change them. This layer knows no log records.

pub mod availability;
pub mod command;
pub mod keys;
pub mod money;
pub mod order;
pub mod plan;
pub mod promotion;
pub mod waiting_list;
