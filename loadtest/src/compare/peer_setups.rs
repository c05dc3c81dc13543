//! The setups of Redis and Valkey that the rows use.
//!
//! Invariant: a setup has the same label in every row.

use super::contender::Contender;
use super::peer::PeerProgram::{self, Redis, Valkey};
use super::redis::Persistence::{self, Always, EverySecond, Memory};
use super::redis::RedisSettings;
use super::rows::Case;
use crate::client::RedisScript::{self, Full, Hold, HoldBatch, Minimal};

/// A setup and its label.
#[derive(Debug, Clone, Copy)]
pub struct PeerSetup {
    label: &'static str,
    settings: RedisSettings,
}

pub const REDIS_FULL: PeerSetup = PeerSetup::new("Redis q.lua, in memory", Redis, Full, Memory);
pub const REDIS_MINIMAL: PeerSetup =
    PeerSetup::new("Redis q_min.lua, in memory", Redis, Minimal, Memory);
pub const REDIS_REPLICATED: PeerSetup =
    PeerSetup::new("Redis q_min.lua, 1 + 3, always, WAIT 2", Redis, Minimal, Always).replicated();
/// For the rush, in which the client sends no `WAIT`.
pub const REDIS_READ_REPLICAS: PeerSetup =
    PeerSetup::new("Redis q_min.lua, 1 + 3, always", Redis, Minimal, Always).replicated();

pub const VALKEY_REPLICATED: PeerSetup =
    PeerSetup::new("Valkey q_min.lua, 1 + 3, always, WAIT 2", Valkey, Minimal, Always).replicated();
pub const VALKEY_READ_REPLICAS: PeerSetup =
    PeerSetup::new("Valkey q_min.lua, 1 + 3, always", Valkey, Minimal, Always).replicated();
pub const VALKEY_TWO_SITES: PeerSetup =
    PeerSetup::new("Valkey q_min.lua, 2 + 2, always, WAIT 2", Valkey, Minimal, Always)
        .in_two_sites();
pub const VALKEY_HOLD_REPLICATED: PeerSetup =
    PeerSetup::new("Valkey hold.lua, 1 + 3, always, WAIT 2", Valkey, Hold, Always).replicated();
pub const VALKEY_HOLD_NO_REWRITE: PeerSetup =
    VALKEY_HOLD_REPLICATED.without_rewrite("Valkey hold.lua, 1 + 3, always, WAIT 2, no rewrite");
/// The classic design, which can lose acknowledged orders.
pub const VALKEY_HOLD_ASYNCHRONOUS: PeerSetup =
    PeerSetup::new("Valkey hold.lua, 1 + 3, everysec", Valkey, Hold, EverySecond).replicated();
pub const VALKEY_HOLD_TWO_SITES: PeerSetup =
    PeerSetup::new("Valkey hold.lua, 2 + 2, always, WAIT 2", Valkey, Hold, Always).in_two_sites();
pub const VALKEY_BATCH_REPLICATED: PeerSetup =
    PeerSetup::new("Valkey hold_batch.lua, 1 + 3, always, WAIT 2", Valkey, HoldBatch, Always)
        .replicated();
pub const VALKEY_BATCH_NO_REWRITE: PeerSetup = VALKEY_BATCH_REPLICATED
    .without_rewrite("Valkey hold_batch.lua, 1 + 3, always, WAIT 2, no rewrite");
pub const VALKEY_BATCH_TWO_SITES: PeerSetup =
    PeerSetup::new("Valkey hold_batch.lua, 2 + 2, always, WAIT 2", Valkey, HoldBatch, Always)
        .in_two_sites();

impl PeerSetup {
    const fn new(
        label: &'static str,
        program: PeerProgram,
        script: RedisScript,
        persistence: Persistence,
    ) -> Self {
        let settings = RedisSettings {
            program,
            script,
            persistence,
            replicas: 0,
            has_two_sites: false,
            rewrites_log: true,
        };
        Self { label, settings }
    }

    const fn replicated(mut self) -> Self {
        self.settings.replicas = 3;
        self
    }

    const fn in_two_sites(mut self) -> Self {
        self.settings.has_two_sites = true;
        self.replicated()
    }

    const fn without_rewrite(mut self, label: &'static str) -> Self {
        self.settings.rewrites_log = false;
        self.label = label;
        self
    }

    /// The case in which this peer gets the same load as `qiang`.
    pub fn beside(self, qiang: Case) -> Case {
        qiang.on(self.label, Contender::Redis(self.settings))
    }
}
