//! The `qiang` binary. It passes its arguments to the library and returns the exit code.

use std::process::ExitCode;

// The request path allocates and frees small things on many threads; see
// docs/internals/decisions/0008-mimalloc.md.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    qiang_server::cli::run(std::env::args_os())
}
