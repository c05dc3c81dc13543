//! The harness of the black-box tests. It starts the real `qiang` binary and uses only its public
//! interfaces.
//!
//! Invariant: this crate imports no product code. Tests may rely only on the documented API, and
//! each assumption about the shape of a response is made in one place.
//!
//! | module | contents |
//! |---|---|
//! | `servers` | nodes, clusters and databases as child processes; a test certificate authority |
//! | `clients` | HTTP, Redis, command-line and browser clients |
//! | `faults` | network partitions, full disks and clock skew |
//! | `workloads` | background load |
//! | `checks` | the stock audit, the linearizability checker, and the output of doc examples |
//! | `contract` | validates every HTTP response against the OpenAPI document |
//!
//! A typical test:
//!
//! ```no_run
//! use qiang_tests::Node;
//!
//! let mut node = Node::start();
//! node.promotion("A").quantity(100).create();
//! node.grab("o-1", "alice").of("A", 1).granted();
//! node.kill();
//! node.restart();
//! assert_eq!(node.order("o-1").state(), "held");
//! ```

mod audit;
mod authority;
mod browser;
mod buyers;
mod callers;
mod cli;
mod clock;
mod cluster;
mod contract;
mod database;
mod disk;
mod flow;
mod history;
mod http;
mod linearizable;
mod listener;
mod load;
mod murmur;
mod network;
mod node;
mod partition;
mod place;
mod random;
mod raw;
mod redis;
mod story;
mod wait;
mod walk;
mod wrong_clock;

pub use audit::{Audit, audit};
pub use authority::Authority;
pub use browser::Browser;
pub use buyers::{Buyers, Gap, Sale};
pub use callers::Callers;
pub use cli::{Run, run, run_unread, run_within};
pub use clock::{instant_at, millis_since_epoch, parse_rfc3339_ms, rfc3339};
pub use cluster::Cluster;
pub use database::{Database, Kind as DatabaseKind, PASSWORD as DATABASE_PASSWORD};
pub use disk::SmallDisk;
pub use flow::{Flow, Kind};
pub use history::{Call, Event, GrabOutcome, Recorder, ReturnOutcome};
pub use http::{Answer, Client};
pub use linearizable::{STEPS_MAX, Verdict, check};
pub use listener::Listener;
pub use load::{Acknowledged, Load};
pub use murmur::{SHARDS, id_on_another_shard, id_on_shard, shard_of};
pub use network::{Host, Network};
pub use node::{Builder, Node, binary, free_neighbours, free_port};
pub use partition::PeerProxy;
pub use place::Place;
pub use qiang_testkit::{skip, skip_missing};
pub use random::Random;
pub use raw::{Raw, RawAnswer};
pub use redis::{Redis, RedisServer};
pub use story::{GrabDraft, OrderHandle, PromotionDraft, PromotionHandle, in_url};
pub use wait::{comes_true, time_stood_still, wait_until, wait_until_by};
pub use walk::{Block, Step, Walk, matches_printed};
pub use wrong_clock::WrongClock;
