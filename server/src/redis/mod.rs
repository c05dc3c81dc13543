//! The Redis protocol, for applications that already use a Redis client: grabs, orders, counters
//! and the published script.
//!
//! `listener` accepts connections and passes them to the fast path, which reads from them and calls
//! these modules. Each module uses only those listed after it:
//! - `commands`: the command table and the dispatcher.
//! - `grabs`, `rollback`, `script`, `orders`, `counters`: the sales commands. They call the same
//!   service methods as the HTTP routes.
//! - `session`: connection setup commands, such as `AUTH` and `HELLO`.
//! - `reply`, `parser`: encoding and decoding.
//!
//! Invariant: whatever HTTP rejects is rejected here too. Both protocols share tokens, roles,
//! limits and grab semantics.

mod commands;
mod counters;
mod grabs;
mod listener;
mod orders;
mod parser;
mod reply;
mod rollback;
mod script;
mod session;

pub(crate) use commands::{AfterCommand, parse_as_grab, run};
pub(crate) use grabs::{GrabReplyFormat, write_grab_reply};
pub(crate) use listener::{Accepted, serve};
pub(crate) use parser::read_command;
pub(crate) use reply::Replies;
pub(crate) use session::Session;
