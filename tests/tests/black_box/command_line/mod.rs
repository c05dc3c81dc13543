//! The command line, the demo, and the examples in the documentation.

mod build_script;
mod call_off;
mod check;
mod commands;
mod demo;
mod failover;
mod import;
mod init;
mod links;
mod manual;
mod order_list;
mod output;
mod passwords;
mod production;
mod prompts;
mod readme;
mod recover;
mod restock;
mod route_examples;
mod scripted_server;
mod signals;
mod wait_for_node;
