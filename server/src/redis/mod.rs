//! Redis's protocol, for shops whose programs speak it: grabs, orders and counters, and the
//! published script.
//!
//! `listener` takes connections and gives them to the front, which reads their bytes and calls the
//! files below. They follow in the order in which they use each other:
//!
//! - `commands`: every command there is, and who answers it.
//! - `grabs`, `script`, `orders`, `counters`: what concerns a sale. They ask what HTTP's routes
//!   ask.
//! - `session`: what clients ask before they work.
//! - `reply`, `parser`: bytes out and in.
//!
//! Invariant: nothing passes here that HTTP refuses. Tokens, roles, bounds and what a grab means
//! are HTTP's own.

mod commands;
mod counters;
mod grabs;
mod listener;
mod orders;
mod parser;
mod reply;
mod script;
mod session;

pub(crate) use commands::{AfterCommand, parse_as_grab, run};
pub(crate) use grabs::{GrabReplyFormat, write_grab_reply};
pub(crate) use listener::{Accepted, serve};
pub(crate) use parser::read_command;
pub(crate) use reply::Replies;
pub(crate) use session::Session;
