//! The command line, the demo, and the examples in the documentation.

mod commands;
mod demo;
mod import;
mod links;
mod manual;
mod readme;
