//! The released binary as its users meet it: over HTTP, on the command line, and as a cluster of
//! processes. All tests are one program, so that it is linked once and they run side by side.

mod cluster;
mod command_line;
mod console;
mod deploy;
mod http;
mod node;
mod redis;
mod sale;
mod sheets;
mod sink;
