//! What people type: commands, the demo, the README.

mod commands;
mod demo;
mod import;
mod links;
mod manual;
mod readme;
