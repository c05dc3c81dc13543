//! Discovery: how nodes that know only a list of addresses create a cluster, join one, and find
//! each other after their addresses have changed. docs/internals/decisions.md#automatic-founding
//! explains the design.
//!
//! | module | purpose |
//! |---|---|
//! | `waiting` | a node without data, until it has a cluster; start reading here |
//! | `survey` | greets every known address, and decides which sets of nodes are a quorum |
//! | `founding`, `acceptor` | the two sides of single-decree Paxos, which chooses one founding |
//! | `admission_request` | a waiting node asks to join; `control::admission` adds it |
//! | `member` | a running node responds to greetings, and looks for members that have moved |
//! | `messages`, `transport` | the requests, and their authentication |
//!
//! Invariant: a cluster is founded only by a quorum of empty nodes. All of them record the founding
//! on disk before the cluster exists.

mod acceptor;
mod admission_request;
mod founding;
mod member;
pub(crate) mod messages;
mod survey;
pub(crate) mod transport;
mod waiting;

pub(crate) use acceptor::take_founding;
#[cfg(test)]
pub(crate) use acceptor::{AcceptorState, Ballot};
pub(crate) use founding::{Founding, has_token};
pub(crate) use member::MemberDiscovery;
pub use waiting::WaitingNode;
