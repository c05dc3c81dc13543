//! The rule that decides which cluster may sell, when several have the same stock.
//!
//! A restore, a rebuild and a recovery keep a cluster's *lineage*, and create a new *generation*.
//! Nodes exchange cards with the peers that they know. When the leaders of two generations have
//! met, the newer one commits a *verdict*, which spreads with the cards. Until the verdict arrives,
//! a side that expects to lose does not sell.
//!
//! An operator overrides the rule with a *take-over*. A replacement can commit one before any
//! contact. Each of its nodes then issues the verdict when it meets a generation that was replaced.
//!
//! A replacement that may lack orders *waits* for its take-over, and serves no buyer until then.
//! What it does meanwhile counts for nothing: it does not begin, and records neither client changes
//! nor quorum times.
//!
//! | module | purpose |
//! |---|---|
//! | `rule` | which of two generations wins; start reading here |
//! | `quorum_times` | when a cluster had a quorum |
//! | `stake` | how much a generation has to lose |
//! | `card` | what two nodes exchange |
//! | `knowledge` | the other generations and the verdicts |
//! | `observation` | what a node sees of its own cluster |
//! | `state` | whether this node may sell, and what its leader must commit |
//! | `status`, `files` | messages for operators; the files in the data directory |
//! | `implicit` | the files of a cluster that has never recorded generations |
//!
//! `control::generations` feeds this module from a running node.
//!
//! Invariant: the [permit](crate::replication::group::sales_permit) follows every change of the
//! state at once.

pub(crate) mod card;
mod files;
mod implicit;
pub(crate) mod knowledge;
mod observation;
mod quorum_times;
mod rule;
pub(crate) mod stake;
mod state;
mod status;

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use qiang_engine::codec;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::files::StateFile;
use crate::base::options::NodeOptions;
use crate::replication::group::sales_permit::Permission;
use crate::replication::group::shard_group::ShardGroup;

pub use self::implicit::store_implicit_lineage;
pub use self::knowledge::{OtherGeneration, Standing};
pub use self::observation::Observation;
pub use self::state::LineageState;
pub use self::status::{AWAITS_TAKE_OVER, LineageStatus, Replacement};

/// The minimum time between two writes of the quorum times. With the pause between surveys, it
/// bounds how much of them a crash loses.
const QUORUM_TIMES_SAVED_EVERY: Duration = Duration::from_secs(1);

/// A node's state under the rule, with its files and the permit that it sets.
pub struct Lineage {
    state: Mutex<LineageState>,
    shards: Arc<ShardGroup>,
    files: tokio::sync::Mutex<Files>,
    /// Notified when the peers should be contacted at once.
    pub news: Notify,
}

struct Files {
    knowledge: StateFile,
    quorum_times: StateFile,
    quorum_times_due_at: Instant,
}

impl Lineage {
    /// Reads the files in `dir`, and withholds the permit. Call it before the groups start.
    pub fn open(
        dir: &Path,
        options: &NodeOptions,
        shards: Arc<ShardGroup>,
        on_disk: Observation,
        is_founder: bool,
    ) -> Self {
        let (knowledge_file, knowledge) = StateFile::open(dir, files::KNOWLEDGE);
        let (times_file, quorum_times) = StateFile::open(dir, files::QUORUM_TIMES);

        let stored = (knowledge.unwrap_or_default(), quorum_times.unwrap_or_default());
        let info = options.info.clone();
        let state = LineageState::new(stored, info, options.timing, on_disk, is_founder);
        shards.permit.take_over.store(state.take_over());
        shards.permit.set(state.permission());

        Lineage {
            state: Mutex::new(state),
            shards,
            files: tokio::sync::Mutex::new(Files {
                knowledge: knowledge_file,
                quorum_times: times_file,
                quorum_times_due_at: Instant::now(),
            }),
            news: Notify::new(),
        }
    }

    pub fn read<T>(&self, inspect: impl FnOnce(&LineageState) -> T) -> T {
        inspect(&self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Changes the state, and sets the permit accordingly.
    pub fn update<T>(&self, change: impl FnOnce(&mut LineageState) -> T) -> T {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let result = change(&mut state);

        self.shards.permit.take_over.store(state.take_over());
        if self.shards.permit.set(state.permission()) {
            self.shards.mailbox.wake();
        }
        if std::mem::take(&mut state.has_news) {
            self.news.notify_one();
        }
        result
    }

    /// Whether commands are queued until this node has a quorum and has asked its peers.
    pub fn is_waiting(&self) -> bool {
        self.read(LineageState::permission) == Permission::Wait
    }

    /// `None` while this node has no generation.
    pub fn status(&self) -> Option<LineageStatus> {
        self.read(|state| {
            Some(LineageStatus {
                own: state.side()?,
                others: state.others(),
                replacement: state.replacement(),
            })
        })
    }

    /// Writes what has changed. The quorum times always change, so they are written only when that
    /// is due, or if this `is_last`.
    pub async fn save(&self, is_last: bool) {
        let mut files = self.files.lock().await;
        let knowledge = self.read(|state| codec::encode(&state.knowledge));
        files.knowledge.save(knowledge).await;

        if is_last || files.quorum_times_due_at <= Instant::now() {
            files.quorum_times_due_at = Instant::now() + QUORUM_TIMES_SAVED_EVERY;
            let times = self.read(|state| codec::encode(&state.quorum_times));
            files.quorum_times.save(times).await;
        }
    }
}
