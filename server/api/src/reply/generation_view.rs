//! The generations in the response of `GET /v1/cluster`. A restore, a rebuild or a recovery creates
//! a generation, and only one generation of a cluster may sell.

use serde::{Deserialize, Serialize};

use super::cursor::Cursor;
use super::time::Time;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GenerationView {
    pub id: String,
    /// The id of its change feed. Empty for a generation that runs a version before 0.3.0.
    pub history: String,
    /// False from a restore or a recovery until the first change from a client. A generation that
    /// waits for its take-over begins with that instead.
    pub has_changes: bool,
    /// When it began. `None` for a cluster's first generation.
    pub began_at: Option<Time>,
    /// The orders that it stores.
    pub orders: u64,
}

/// A change feed that a restored cluster continues.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EarlierHistoryView {
    pub history: String,
    /// The last cursor that names the same change in both histories.
    pub shared_until: Cursor,
}

/// How a replacement stands against the generations that it replaces.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ReplacementView {
    /// Whether an operator has run `qiang raft take-over` on it.
    pub taken_over: bool,
    /// Whether it sells nothing until then, because it may lack orders.
    #[serde(default)]
    pub awaits_take_over: bool,
    /// Whether one of them could still win a verdict, and discard this generation's changes.
    pub old_side_can_win: bool,
}

/// Another generation, as one of its nodes last described it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OtherGenerationView {
    pub generation: GenerationView,
    pub standing: StandingView,
    /// Whether it is newer than the responding node's generation.
    pub newer: bool,
    pub node_id: u64,
    pub peer_address: String,
    pub http_address: String,
}

/// How another generation stands against that of the responding node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StandingView {
    /// A verdict lets it sell.
    Won,
    /// It would win a verdict, so the responding node does not sell.
    Winning,
    /// It has lost a verdict, or a third generation has replaced it.
    Lost,
    #[serde(other)]
    Undecided,
}

impl OtherGenerationView {
    /// Whether it keeps the responding node from selling.
    pub fn stops_sales(&self) -> bool {
        matches!(self.standing, StandingView::Won | StandingView::Winning)
    }
}
