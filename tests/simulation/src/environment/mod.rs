//! Everything around the product that is simulated or varied between runs.

pub mod binaries;
pub mod clocks;
pub mod fast_path;
pub mod machine;
pub mod net;
pub mod retention;
