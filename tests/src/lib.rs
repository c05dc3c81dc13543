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

mod checks;
mod clients;
mod contract;
mod faults;
mod random;
mod servers;
mod sharding;
mod time;
mod wait;
mod workloads;

// `Cargo.toml` says why this crate is a dependency.
use regex_syntax as _;

pub use checks::audit::{Audit, audit};
pub use checks::doc_examples::{Block, DocExamples, Step, matches_printed};
pub use checks::history::{Call, Event, GrabOutcome, Recorder, ReturnOutcome, SettleOutcome};
pub use checks::linearizable::{STEPS_MAX, Verdict, check};
pub use checks::state::SalesState;
pub use clients::api::{GrabBuilder, OrderHandle, PromotionBuilder, PromotionHandle, url_encode};
pub use clients::browser::Browser;
pub use clients::changes::cursor_in;
pub use clients::cli::{Run, has_python_venv, run, run_with_closed_stdout, run_within, succeeds};
pub use clients::events::EventStream;
pub use clients::flows::{Flow, FlowKind};
pub use clients::http::{Client, Response};
pub use clients::raw::{RawConnection, RawRead};
pub use clients::redis::{RedisClient, RedisServer};
pub use contract::{operation_id, operation_ids, validate_example};
pub use faults::clock::FakeClock;
pub use faults::disk::SmallDisk;
pub use faults::network::{Host, Network};
pub use faults::proxy::TcpProxy;
pub use qiang_testkit::{assert_no_panic, assert_no_panic_in_logs, binary, skip, skip_missing};
pub use random::Random;
pub use servers::ca::TestCa;
pub use servers::cluster::Cluster;
pub use servers::database::{Database, DatabaseKind, PASSWORD as DATABASE_PASSWORD, Pooler};
pub use servers::node::{Node, NodeBuilder};
pub use servers::permit::ClusterPermit;
pub use servers::ports::{free_port, free_port_range};
pub use sharding::{SHARDS, id_on_another_shard, id_on_shard, shard_of};
pub use time::{instant_at, millis_since_epoch, parse_rfc3339_ms, rfc3339};
pub use wait::{StopOnDrop, comes_true, total_stall_time, wait_until, wait_until_by};
pub use workloads::buyers::{Buyers, Gap, Sale};
pub use workloads::checkout::{Deviation, Payment, Settlement};
pub use workloads::load::{Acknowledged, Load};
pub use workloads::recording_clients::RecordingClients;
pub use workloads::shop::{GrantedGrab, Shop};
