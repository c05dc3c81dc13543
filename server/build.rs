//! Warns if a release build links the RocksDB that `./dev` compiles for development.
//!
//! `./dev` names that library in `.cargo/config.toml`, and Cargo cannot limit such a setting to one
//! profile.

use std::env;
use std::path::Path;

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let folder = env::var_os("ROCKSDB_LIB_DIR").unwrap_or_default();
    if is_release && Path::new(&folder).ends_with("rocksdb-O1") {
        println!(
            "cargo::warning=this release build links RocksDB's slower development build (-O1), \
             which ./dev has set in .cargo/config.toml. For production or benchmarks, run ./dev optimize"
        );
    }
}
