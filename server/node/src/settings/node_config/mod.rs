//! The startup settings of one node. They come from a TOML file, environment variables and flags,
//! in increasing order of precedence.
//!
//! Invariant: no input is ignored. An unknown key, an unknown `QIANG_` variable or a value of the
//! wrong type is an error that names the key. One declaration defines a setting's documentation,
//! default and position in the printed file.

mod check;
mod effective;
mod log_filter;
mod service_links;
mod shared;
#[cfg(test)]
mod tests;

use std::net::{AddrParseError, IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use qiang_api::tokens::TokenList;
use qiang_engine::routing::SHARDS;
use qiang_raft::peer::TlsFiles;
use serde::{Deserialize, Serialize};

use crate::settings::maybe_number::MaybeNumber;
use crate::settings::origins::Origins;
use crate::settings::peer_list::PeerList;
use crate::settings::with_unit::{bytes, maybe_milliseconds, milliseconds};

pub use effective::{
    DEFAULT_DATA_DIR, EffectiveConfig, FlagSetting, NodeConfigError, SettingSource,
};
pub(crate) use shared::SHOULD_BE_EQUAL;

/// Declares a section: its type, its defaults and its documentation in one place. A duration or a
/// size names the function that reads its units after `as`.
macro_rules! section {
    (
        $(#[doc = $about:literal])+
        $name:ident {
            $( $(#[doc = $doc:literal])+ $field:ident: $type:ty $(as $unit:literal)? = $default:expr, )+
        }
    ) => {
        $(#[doc = $about])+
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $name {
            $( $(#[doc = $doc])+ $(#[serde(deserialize_with = $unit)])? pub $field: $type, )+
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $( $field: $default, )+ }
            }
        }

        impl $name {
            const DOCS: Docs = Docs {
                about: &[$($about),+],
                fields: &[$( (stringify!($field), &[$($doc),+]) ),+],
            };
        }
    };
}

/// The documentation of a section, line by line.
struct Docs {
    about: &'static [&'static str],
    fields: &'static [(&'static str, &'static [&'static str])],
}

/// The default of `http.request_timeout_ms`.
pub(crate) const REQUEST_TIMEOUT_MS_DEFAULT: u64 = 5_000;

section! {
    /// The identity of this node.
    NodeSection {
        /// The node's id in its cluster, starting at 1. It cannot change once the data directory
        /// exists. If omitted, it is read from the directory, or a joining node gets a free id.
        id: u64 = 1,
        /// The name of the node's data centre.
        dc: String = "a".to_owned(),
        /// A display name for the node. If empty, it is "node-" followed by the id.
        name: String = String::new(),
        /// The directory for the node's log and snapshots. No other node may use it.
        data_dir: PathBuf = PathBuf::from("qiang-data"),
    }
}

section! {
    /// The HTTP interface for clients.
    HttpSection {
        /// The address to listen on. Without tokens, it must be a loopback address.
        listen: SocketAddr = loopback(7400),
        /// "@" followed by the path of a file of named tokens, or a list of such files. Each line
        /// is `NAME ROLE[,ROLE] TOKEN`, as `qiang token new` prints it. SIGHUP reloads them.
        tokens: TokenList = TokenList::default(),
        /// Unnamed tokens that may do everything. Give one token or a list; each has 32 to 128
        /// characters. "@" followed by a path reads the tokens from that file, one per line.
        /// SIGHUP reloads the file.
        admin_tokens: TokenList = TokenList::default(),
        /// Whether the node may start without tokens. Every process on its machine is then an
        /// admin, and so is every visitor of a proxy there. It has no effect on a node with tokens.
        trust_local_processes: bool = false,
        /// Whether the node may start without tokens, and serves requests that a proxy has
        /// forwarded. They get admin rights, so set it only if the proxy authenticates every
        /// client. It has no effect on a node with tokens.
        gateway_authenticates: bool = false,
        /// A PEM file with the node's certificate and any intermediate certificates. Set it
        /// together with `tls_key` to enable TLS for clients. Both files are reloaded when they
        /// change, and on SIGHUP.
        tls_certificate: PathBuf = PathBuf::new(),
        /// A PEM file with the certificate's private key.
        tls_key: PathBuf = PathBuf::new(),
        /// The maximum number of open connections. Further connections are closed immediately.
        connections_max: usize = 16_384,
        /// How long a client may take to send the request headers before its connection is closed.
        header_timeout_ms: u64 as "milliseconds" = 10_000,
        /// How long a request may wait for its outcome before it fails with 504
        /// `outcome_unknown`. The request body must arrive within the same time.
        request_timeout_ms: u64 as "milliseconds" = REQUEST_TIMEOUT_MS_DEFAULT,
        /// How long requests in flight may take to finish during a graceful shutdown.
        drain_timeout_ms: u64 as "milliseconds" = 10_000,
        /// Whether anyone may read GET /v1/availability and /v1/availability/list, without a token
        /// and under any host name. All other routes stay protected.
        availability_public: bool = false,
        /// If availability is public, a caller without a token finds by SKU the running sales and
        /// those that start within this time, and sees their prices. If empty, it finds no sale by
        /// SKU, and sees a sale's price only from its start.
        availability_preview_ms: MaybeNumber as "maybe_milliseconds" = MaybeNumber(None),
        /// If availability is public, a caller without a token sees higher counts as this number.
        /// If empty, it sees the exact counts.
        availability_count_max: MaybeNumber = MaybeNumber(None),
        /// Whether a caller without a token gets the same response for a sale that is not revealed
        /// yet as for an unknown id. Otherwise it can read that sale by its id, without the price.
        availability_hide_unrevealed: bool = false,
        /// Whether a caller without a token gets 503 instead of a stale list from a node without a
        /// leader, so that a proxy tries the next node.
        availability_refuse_stale: bool = false,
        /// The origins whose pages may read GET /v1/availability (CORS), such as
        /// `https://shop.example`. Give one origin or a list, or "*" for all. If empty, none may.
        availability_origins: Origins = Origins::default(),
    }
}

section! {
    /// The Redis protocol interface. It uses the tokens, TLS settings and limits of HTTP.
    RedisSection {
        /// The address to listen on, such as 127.0.0.1:6379. If empty, the interface is off.
        /// Without tokens, it must be a loopback address.
        listen: MaybeAddress = MaybeAddress(None),
        /// The host:port that cluster and Sentinel clients are told to use for this node. If empty,
        /// it is `listen`, with the host of peer.advertise in place of a wildcard address.
        advertise: String = String::new(),
        /// Whether INFO reports the role `slave` on a node that is not the leader. Some
        /// single-server clients refuse to use such a node.
        report_replica_role: bool = false,
    }
}

section! {
    /// The interface for the other nodes of the cluster.
    PeerSection {
        /// The address to listen on for connections from other nodes.
        listen: SocketAddr = loopback(7500),
        /// The host:port at which other nodes reach this node. If empty, it is `listen`.
        advertise: String = String::new(),
        /// How long followers wait without hearing from the leader before they start an election.
        /// Each follower waits between 1 and 1.5 times this long. About three heartbeats are sent
        /// in this time. Set it to at least five round trips between the data centres.
        election_timeout_ms: u64 as "milliseconds" = 200,
        /// A PEM file with the node's certificate and any intermediate certificates. Set it
        /// together with `tls_key` and `tls_authority` to enable mutual TLS between nodes. It must
        /// be valid for the host in `advertise`, both as a server and as a client certificate.
        /// All three files are reloaded when they change, and on SIGHUP.
        tls_certificate: PathBuf = PathBuf::new(),
        /// A PEM file with the certificate's private key.
        tls_key: PathBuf = PathBuf::new(),
        /// A PEM file with the certificate authorities (CAs) that sign the nodes' certificates.
        tls_authority: PathBuf = PathBuf::new(),
        /// Whether only the cluster's nodes can reach `listen`, for example because of a firewall.
        /// Without TLS, anyone who reaches that port can read and change all data. So a node
        /// without TLS refuses to start on a non-loopback address, unless this is true.
        trusted_network: bool = false,
        /// A secret that all nodes share, of 32 to 128 characters, or "@" and the path of a file
        /// that holds it. Without TLS, nodes on a network need it to found a cluster and to be
        /// added automatically. It does not protect other traffic between nodes.
        secret: TokenList = TokenList::default(),
    }
}

section! {
    /// How nodes find each other, and form a cluster without an operator.
    DiscoverySection {
        /// The peer addresses of the cluster's nodes, as host:port. Give one address or a list. A
        /// name may resolve to several nodes, or to none yet. A node with an empty data directory
        /// joins the cluster that it finds there, and is added automatically.
        peers: PeerList = PeerList::default(),
        /// How many nodes must meet, all with empty data directories, to found a new cluster. Set
        /// it to the number of all nodes. With 0, this node never founds a cluster.
        expect: usize = 0,
    }
}

section! {
    /// Upgrades to a binary with a newer peer protocol.
    UpgradeSection {
        /// Whether the cluster keeps its old protocol until `qiang raft finalize-upgrade`, so that
        /// a rollback stays possible. It is enough that one node has this setting.
        hold: bool = false,
        /// Set it to the number that a node names when it refuses data of a much older release. The
        /// node then migrates its data directory, which rules out a rollback. Stop all nodes first.
        migrate_to: u16 = 0,
    }
}

section! {
    /// The Raft log on disk.
    StorageSection {
        /// The size of one RocksDB memtable, and so roughly of one write-ahead log file. Up to
        /// four memtables exist when the flushes fall behind.
        memtable_bytes: usize as "bytes" = qiang_storage::Options::default().memtable_bytes,
        /// The number of write-ahead log files kept for reuse. Overwriting a file makes a sync
        /// several times cheaper than appending to it.
        recycled_wals: usize = qiang_storage::Options::default().recycled_wals,
        /// How many bytes of the first write-ahead log files are pre-written at each start. It
        /// should equal `memtable_bytes`. 0 turns this off.
        wal_warm_bytes: usize as "bytes" = qiang_storage::Options::default().wal_warm_bytes,
        /// The size of each log's in-memory cache of its newest entries. It lets the node apply
        /// and replicate entries without reading from disk.
        tail_bytes_per_group: usize as "bytes" = qiang_storage::Options::default().tail_bytes_per_group,
        /// The maximum number of writes queued for the disk. Beyond it, new commands first wait
        /// and are then refused.
        queue_operations_max: usize = qiang_storage::Options::default().queue_operations_max,
        /// The size at which a batch of writes is synced. It keeps one large batch from delaying
        /// all requests.
        batch_bytes_max: usize as "bytes" = qiang_storage::Options::default().batch_bytes_max,
        /// The number of log entries after which the next snapshot is built, unless the log's
        /// growth in bytes triggers one earlier. After a large snapshot, more entries are needed.
        snapshot_entries: u64 = 100_000,
        /// The size of the cache for reading old flows from disk.
        block_cache_bytes: usize as "bytes" = qiang_storage::Options::default().block_cache_bytes,
    }
}

section! {
    /// The node's memory.
    MemorySection {
        /// The most memory that the node should use. Near it, the cluster refuses new grabs with
        /// `memory_full`. 0 means the lowest of the cgroup's limit, the machine's memory, and the
        /// limits on the address space. Set it if other programs share that memory.
        budget_bytes: u64 as "bytes" = 0,
    }
}

section! {
    /// Threads.
    RuntimeSection {
        /// The number of threads that serve connections; 0 means one per core. The node starts as
        /// many fast-path threads for single grabs, and one thread for the sequencer and Raft.
        /// With 1, there is one fast-path thread, and one other thread does everything else.
        threads: usize = 0,
        /// How many threads may run the sixteen shard actors, from 1 to 16, including the
        /// sequencer's thread. 0 means as many as `threads`, up to 16. With 1, the sequencer's
        /// thread runs all actors.
        shard_threads: usize = 0,
    }
}

section! {
    /// Log messages, which are written to standard error. This is not the Raft log.
    LogSection {
        /// The minimum level: error, warn, info, debug, trace or off. MODULE=LEVEL sets the level
        /// of one module. The default hides openraft's info messages, which report every vote.
        level: String = "info,openraft=error".to_owned(),
        /// "text", or "json" for one JSON object per line.
        format: LogFormat = LogFormat::Text,
        /// The file of the access log, which has one JSON object per request. "-" means standard
        /// output. If empty, the access log is off. SIGHUP reopens the file.
        access: PathBuf = PathBuf::new(),
        /// The access log has a random one in this many requests, and every slow or failed
        /// request. With 0, it has only the slow and failed requests.
        access_sample: u32 = 1,
        /// A request that takes at least this long counts as slow.
        access_slow_ms: u64 as "milliseconds" = 1_000,
        /// The line of a batch names up to this many of its orders. The client libraries send
        /// grabs in batches. With 0, no orders are named, and a logged batch is not parsed again.
        access_batch_orders_max: usize = 0,
    }
}

/// An optional address, written as an empty string if absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct MaybeAddress(pub Option<SocketAddr>);

impl TryFrom<String> for MaybeAddress {
    type Error = AddrParseError;

    fn try_from(text: String) -> Result<Self, AddrParseError> {
        let address = (!text.is_empty()).then(|| text.parse());
        address.transpose().map(MaybeAddress)
    }
}

impl From<MaybeAddress> for String {
    fn from(MaybeAddress(address): MaybeAddress) -> String {
        address.map_or_else(String::new, |address| address.to_string())
    }
}

/// How log lines are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The settings of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// The node's identity.
    pub node: NodeSection,
    /// The HTTP interface.
    pub http: HttpSection,
    /// The Redis protocol interface.
    pub redis: RedisSection,
    /// The interface for other nodes.
    pub peer: PeerSection,
    /// How nodes find each other.
    pub discovery: DiscoverySection,
    /// Upgrades.
    pub upgrade: UpgradeSection,
    /// The log on disk.
    pub storage: StorageSection,
    /// The memory budget.
    pub memory: MemorySection,
    /// Threads.
    pub runtime: RuntimeSection,
    /// Log messages.
    pub log: LogSection,
}

/// Every section in the order of the printed file.
const SECTIONS: [(&str, Docs); 10] = [
    ("node", NodeSection::DOCS),
    ("http", HttpSection::DOCS),
    ("redis", RedisSection::DOCS),
    ("peer", PeerSection::DOCS),
    ("discovery", DiscoverySection::DOCS),
    ("upgrade", UpgradeSection::DOCS),
    ("storage", StorageSection::DOCS),
    ("memory", MemorySection::DOCS),
    ("runtime", RuntimeSection::DOCS),
    ("log", LogSection::DOCS),
];

impl HttpSection {
    /// Whether clients must present a token.
    pub fn has_tokens(&self) -> bool {
        !(self.tokens.is_empty() && self.admin_tokens.is_empty())
    }

    /// The paths of the certificate and key, if TLS for clients is enabled.
    pub fn tls(&self) -> Option<(&Path, &Path)> {
        let certificate = &*self.tls_certificate;
        let key = &*self.tls_key;
        (!certificate.as_os_str().is_empty()).then_some((certificate, key))
    }
}

impl NodeConfig {
    /// The node's display name.
    pub fn node_name(&self) -> String {
        if self.node.name.is_empty() {
            qiang_raft::NodeInfo::default_name(self.node.id)
        } else {
            self.node.name.clone()
        }
    }

    /// The `host:port` advertised to peers.
    pub fn peer_address(&self) -> String {
        if self.peer.advertise.is_empty() {
            self.peer.listen.to_string()
        } else {
            self.peer.advertise.clone()
        }
    }

    /// The `host:port` advertised to clients. If the node listens on a wildcard address, the host
    /// is the one advertised to peers.
    pub fn http_address(&self) -> String {
        self.reachable(self.http.listen)
    }

    /// The `host:port` advertised to Redis clients, if the node serves them.
    pub fn redis_address(&self) -> Option<String> {
        let listen = self.redis.listen.0?;
        if self.redis.advertise.is_empty() {
            Some(self.reachable(listen))
        } else {
            Some(self.redis.advertise.clone())
        }
    }

    fn reachable(&self, listen: SocketAddr) -> String {
        let peer = self.peer_address();
        match peer.rsplit_once(':') {
            Some((host, _)) if listen.ip().is_unspecified() => format!("{host}:{}", listen.port()),
            _ => listen.to_string(),
        }
    }

    /// The client listen addresses, each with the name of its setting.
    pub fn callers_listen(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        let redis = self.redis.listen.0.map(|listen| ("redis.listen", listen));
        [("http.listen", self.http.listen)].into_iter().chain(redis)
    }

    /// The TLS files for connections between nodes, if TLS is enabled.
    pub fn peer_tls(&self) -> Option<TlsFiles> {
        let peer = &self.peer;
        (!peer.tls_certificate.as_os_str().is_empty()).then(|| TlsFiles {
            certificate: peer.tls_certificate.clone(),
            key: peer.tls_key.clone(),
            authority: peer.tls_authority.clone(),
        })
    }

    /// Whether new nodes may join without an operator. This is allowed if peers authenticate, with
    /// TLS or a secret. Without authentication, the peer port must be on loopback. Joining needs no
    /// token, so a node that has tokens must then also opt in by setting `discovery.peers`.
    pub fn allows_admission(&self) -> bool {
        let is_open = !self.discovery.peers.0.is_empty() || !self.http.has_tokens();
        let is_authenticated = self.peer_tls().is_some() || !self.peer.secret.is_empty();
        is_authenticated || is_open && self.peer.listen.ip().is_loopback()
    }

    /// How many threads serve requests.
    pub fn threads(&self) -> usize {
        match self.runtime.threads {
            0 => std::thread::available_parallelism().map_or(1, usize::from),
            given => given,
        }
    }

    /// The number of threads dedicated to client connections. It is 0 if only one thread is
    /// configured, because extra threads on one core would only add context switches.
    pub fn connection_threads(&self) -> usize {
        match self.threads() {
            1 => 0,
            several => several,
        }
    }

    /// How many threads may run the shard actors.
    pub fn shard_threads(&self) -> usize {
        match self.runtime.shard_threads {
            0 => self.threads().min(usize::from(SHARDS)),
            given => given,
        }
    }

    /// The storage options.
    pub fn storage_options(&self) -> qiang_storage::Options {
        let storage = &self.storage;
        qiang_storage::Options {
            memtable_bytes: storage.memtable_bytes,
            recycled_wals: storage.recycled_wals,
            wal_warm_bytes: storage.wal_warm_bytes,
            tail_bytes_per_group: storage.tail_bytes_per_group,
            queue_operations_max: storage.queue_operations_max,
            batch_bytes_max: storage.batch_bytes_max,
            block_cache_bytes: storage.block_cache_bytes,
            ..qiang_storage::Options::default()
        }
    }

    fn to_table(&self) -> toml::Table {
        toml::Table::try_from(self)
            .expect("plain numbers, texts and addresses always have a TOML form")
    }
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}
