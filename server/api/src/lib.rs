//! The types of the public API: routes, requests, responses and errors. The node, the programs and
//! the command line share them. Nothing here reads a node's state.

pub mod address;
pub mod cluster_config;
pub mod fields;
pub mod journal;
pub mod limits;
pub mod reply;
pub mod request;
pub mod secret_file;
pub mod tokens;
pub mod units;

pub use reply::problem::Problem;
#[cfg(fuzzing)]
pub use request::grab_body::fuzz_tests::check_sale_request;
pub use request::route::Route;
