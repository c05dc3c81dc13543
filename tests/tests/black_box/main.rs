//! Black-box tests of the `qiang` binary: over HTTP, over the Redis protocol, on the command line,
//! and as a cluster of processes. All tests are in one executable, so that it is linked once and
//! they run in parallel.

mod agreement;
mod archive;
mod cluster;
mod command_line;
mod console;
mod deploy;
mod fair;
mod http;
mod node;
mod redis;
mod sale;
mod sheets;
mod shop;
mod sink;
