//! `qiang demo`: what it prints once the cluster is ready.

use qiang_consumers::program::Failure;

use crate::cli::output::Output;
use crate::demo::{self, DemoOptions, Ready};

/// Runs the demo until it receives a stop signal or no node is left.
pub(crate) async fn run(options: DemoOptions, out: &mut Output) -> Result<(), Failure> {
    demo::run(&options, |ready| print_ready(&ready, out)).await
}

fn print_ready(ready: &Ready, out: &mut Output) -> Result<(), Failure> {
    if !out.is_json() {
        return out.text(&ready.instructions);
    }
    let json = serde_json::to_string(ready).expect("strings and numbers always serialize");
    out.json_line(&json)
}
