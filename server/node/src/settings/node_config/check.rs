//! Validates the ranges of settings and their combinations.

use std::fmt::Display;
use std::path::PathBuf;

use qiang_api::address::{check_no_password, without_secrets};
use qiang_engine::routing::SHARDS;
use qiang_raft::NODES_MAX;

use super::NodeConfig;
use super::effective::{EffectiveConfig, NodeConfigError};

/// Minimum election timeout in milliseconds. At this timeout, heartbeats are sent on every timer
/// tick, and a slow disk sync still causes no election.
const ELECTION_TIMEOUT_MS_MIN: u64 = 100;

/// Maximum election timeout in milliseconds. A longer failover would not be useful.
const ELECTION_TIMEOUT_MS_MAX: u64 = 60_000;

/// Minimum memtable size, 1 MiB. Smaller memtables produce files faster than compaction can merge
/// them.
const MEMTABLE_BYTES_MIN: usize = 1 << 20;

/// Maximum memtable size, 1 GiB. Four memtables may exist at a time.
const MEMTABLE_BYTES_MAX: usize = 1 << 30;

/// Minimum memory budget, 64 MiB. A smaller number was probably meant in another unit.
const BUDGET_BYTES_MIN: u64 = 64 << 20;

impl EffectiveConfig {
    /// Validates all settings.
    pub(super) fn check(&self) -> Result<(), NodeConfigError> {
        self.check_node()?;
        self.check_auth()?;
        self.check_addresses()?;
        self.check_peer()?;
        self.check_discovery()?;
        self.check_limits()?;

        let log = &self.config.log;
        if let Err(error) = log.filter() {
            return Err(self.invalid("log.level", &quoted(&log.level), &error));
        }
        Ok(())
    }

    /// Validates the node's identity and its data directory.
    fn check_node(&self) -> Result<(), NodeConfigError> {
        let node = &self.config.node;
        if node.id == 0 {
            return Err(self.invalid("node.id", &node.id, "nodes are numbered from 1"));
        }

        check_name(&node.dc)
            .map_err(|detail| self.invalid("node.dc", &quoted(&node.dc), &detail))?;
        if !node.name.is_empty() {
            check_name(&node.name)
                .map_err(|detail| self.invalid("node.name", &quoted(&node.name), &detail))?;
        }

        if node.data_dir.as_os_str().is_empty() {
            return Err(self.invalid("node.data_dir", &"empty", "name a directory"));
        }
        Ok(())
    }

    /// Checks that the listen addresses differ, and that the advertised ones are well formed.
    fn check_addresses(&self) -> Result<(), NodeConfigError> {
        let NodeConfig { http, redis, peer, .. } = &self.config;

        if peer.listen == http.listen && http.listen.port() != 0 {
            let detail = "http.listen is the same: give each its own port";
            return Err(self.invalid("peer.listen", &peer.listen, detail));
        }

        if let Some(listen) = redis.listen.0
            && listen.port() != 0
            && (listen == http.listen || listen == peer.listen)
        {
            let detail = "http.listen or peer.listen is the same: give each its own port";
            return Err(self.invalid("redis.listen", &listen, detail));
        }

        let advertised =
            [("peer.advertise", &peer.advertise), ("redis.advertise", &redis.advertise)];
        for (key, address) in advertised {
            check_no_password(address).map_err(|why| self.invalid(key, address, &why))?;
        }

        if let Some(advertised) = self.config.redis_address()
            && !is_host_and_port(&advertised)
        {
            return Err(self.invalid("redis.advertise", &advertised, "must be host:port"));
        }
        Ok(())
    }

    /// Validates the election timeout, the advertised address and the TLS files for other nodes.
    fn check_peer(&self) -> Result<(), NodeConfigError> {
        let peer = &self.config.peer;

        if !(ELECTION_TIMEOUT_MS_MIN..=ELECTION_TIMEOUT_MS_MAX).contains(&peer.election_timeout_ms)
        {
            let detail = format!("must be {ELECTION_TIMEOUT_MS_MIN} to {ELECTION_TIMEOUT_MS_MAX}");
            return Err(self.invalid(
                "peer.election_timeout_ms",
                &peer.election_timeout_ms,
                &detail,
            ));
        }

        if peer.advertise.is_empty() && peer.listen.ip().is_unspecified() {
            let detail = "other nodes cannot connect to a wildcard address: set peer.advertise";
            return Err(self.invalid("peer.listen", &peer.listen, detail));
        }

        self.check_files(
            &[
                ("peer.tls_certificate", &peer.tls_certificate),
                ("peer.tls_key", &peer.tls_key),
                ("peer.tls_authority", &peer.tls_authority),
            ],
            "TLS between nodes needs a certificate, its key and a certificate authority: set all three files, or none",
        )
    }

    /// Validates the sizes, counts and timeouts of the node's resources.
    fn check_limits(&self) -> Result<(), NodeConfigError> {
        let NodeConfig { http, storage, memory, runtime, .. } = &self.config;

        if !(MEMTABLE_BYTES_MIN..=MEMTABLE_BYTES_MAX).contains(&storage.memtable_bytes) {
            let detail = format!("must be {MEMTABLE_BYTES_MIN} to {MEMTABLE_BYTES_MAX}");
            return Err(self.invalid("storage.memtable_bytes", &storage.memtable_bytes, &detail));
        }

        let at_least_one = "must be at least 1";
        let not_zero = [
            ("http.connections_max", http.connections_max),
            ("storage.queue_operations_max", storage.queue_operations_max),
            ("storage.batch_bytes_max", storage.batch_bytes_max),
        ];
        if let Some((key, value)) = not_zero.into_iter().find(|(_, value)| *value == 0) {
            return Err(self.invalid(key, &value, at_least_one));
        }

        let not_zero = [
            ("http.header_timeout_ms", http.header_timeout_ms),
            ("http.request_timeout_ms", http.request_timeout_ms),
        ];
        if let Some((key, value)) = not_zero.into_iter().find(|(_, value)| *value == 0) {
            return Err(self.invalid(key, &value, at_least_one));
        }

        if (1..BUDGET_BYTES_MIN).contains(&memory.budget_bytes) {
            let detail =
                format!("must be at least {BUDGET_BYTES_MIN}, or 0 to follow the system's limit");
            return Err(self.invalid("memory.budget_bytes", &memory.budget_bytes, &detail));
        }

        if runtime.shard_threads > usize::from(SHARDS) {
            let detail = format!("must be 1 to {SHARDS}, or 0 to follow the number of cores");
            return Err(self.invalid("runtime.shard_threads", &runtime.shard_threads, &detail));
        }
        Ok(())
    }

    /// Validates the authentication settings. Token files are not read until the node starts.
    fn check_auth(&self) -> Result<(), NodeConfigError> {
        let http = &self.config.http;
        let results = [
            ("http.tokens", http.tokens.files().map(drop)),
            ("http.admin_tokens", http.admin_tokens.check()),
        ];
        for (key, result) in results {
            result.map_err(|error| NodeConfigError::Tokens {
                key,
                origin: self.source(key),
                error,
            })?;
        }

        for (key, listen) in self.config.callers_listen() {
            if !listen.ip().is_loopback() && !http.has_tokens() {
                let detail = "others can reach it: without tokens only a loopback address is served; \
                              set http.tokens or http.admin_tokens";
                return Err(self.invalid(key, &listen, detail));
            }
        }

        self.check_files(
            &[("http.tls_certificate", &http.tls_certificate), ("http.tls_key", &http.tls_key)],
            "TLS for clients needs a certificate and its key: set both files, or none",
        )
    }

    /// Validates the settings for discovery. The secret's file is not read until the node starts.
    fn check_discovery(&self) -> Result<(), NodeConfigError> {
        let NodeConfig { peer, discovery, .. } = &self.config;
        peer.secret.check().map_err(|error| NodeConfigError::Tokens {
            key: "peer.secret",
            origin: self.source("peer.secret"),
            error,
        })?;

        let has_peers = !discovery.peers.0.is_empty();
        let expect = discovery.expect;
        if expect > NODES_MAX {
            let detail = format!("a cluster has at most {NODES_MAX} nodes");
            return Err(self.invalid("discovery.expect", &expect, &detail));
        }
        if expect > 0 && !has_peers {
            let detail = "the nodes need addresses to meet at: set discovery.peers (--peers)";
            return Err(self.invalid("discovery.expect", &expect, detail));
        }
        if has_peers && !self.config.allows_admission() {
            let detail = "others can reach it, so discovery.peers (--peers) needs peer.secret or TLS between nodes";
            return Err(self.invalid("peer.listen", &peer.listen, detail));
        }
        Ok(())
    }

    /// Checks that either all of these related files are set, or none.
    fn check_files(
        &self,
        files: &[(&'static str, &PathBuf)],
        detail: &str,
    ) -> Result<(), NodeConfigError> {
        let is_empty = |path: &PathBuf| path.as_os_str().is_empty();
        match files.iter().find(|(_, path)| is_empty(path)) {
            Some((key, _)) if !files.iter().all(|(_, path)| is_empty(path)) => {
                Err(self.invalid(key, &"empty", detail))
            }
            _ => Ok(()),
        }
    }

    fn invalid(&self, key: &'static str, value: &dyn Display, detail: &str) -> NodeConfigError {
        NodeConfigError::Setting {
            key,
            value: without_secrets(&value.to_string()),
            origin: self.source(key),
            detail: detail.to_owned(),
        }
    }
}

/// Validates the name of a data centre or a node.
fn check_name(name: &str) -> Result<(), String> {
    qiang_engine::ids::check_name(name).map_err(|error| error.to_string())
}

fn is_host_and_port(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && !host.contains(char::is_whitespace) && port.parse::<u16>().is_ok()
    })
}

fn quoted(text: &str) -> String {
    format!("{text:?}")
}
