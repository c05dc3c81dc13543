//! The Redis protocol, for applications that already use a Redis client: grabs, orders, counters
//! and the published script.
//!
//! `listener` accepts connections and passes them to the fast path, which reads from them and calls
//! these modules. Each module uses only those listed after it:
//! - `commands`: the command table and the dispatcher.
//! - `transaction`: `MULTI`, `EXEC` and `DISCARD`.
//! - `sale`: turns a sale command into the engine's command, and its result into a reply.
//! - `rollback`, `script`, `orders`, `counters`: the arguments and replies of each sale command.
//! - `session`: connection setup commands, such as `AUTH` and `HELLO`.
//! - `subscriptions`, `topology`: what cluster and Sentinel clients need to find the leader.
//! - `reply`, `parser`: encoding and decoding.
//!
//! Invariant: whatever HTTP rejects is rejected here too. Both protocols share tokens, roles,
//! limits and grab semantics.

mod commands;
mod counters;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz_tests;
mod listener;
mod options;
mod orders;
mod parser;
mod reply;
mod rollback;
mod sale;
mod script;
mod session;
mod subscriptions;
mod topology;
mod transaction;

pub(crate) use commands::{AfterCommand, parse_pipelined, run};
pub(crate) use listener::serve;
pub(crate) use parser::read_command;
pub(crate) use reply::Replies;
pub(crate) use sale::RedisFormat;
pub(crate) use session::Session;
