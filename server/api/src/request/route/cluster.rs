//! Routes under `/v1/cluster`. Path parameters are not yet percent-decoded.

/// The longest name in the report of a sink or an archiver. Nodes keep the names in memory.
pub const SINK_NAME_CHARS_MAX: usize = 200;

/// A route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterRoute<'a> {
    Status,
    Checks,
    Nodes,
    Node(&'a str),
    NodeDrain(&'a str),
    PreferredDc,
    Primary,
    ContinueAlone,
    ShardLeader(&'a str),
    Moves,
    Rebalance,
    Recover,
    TakeOver,
    FinalizeUpgrade,
    Sinks,
    Archivers,
    Snapshot,
    Log,
}

impl<'a> ClusterRoute<'a> {
    /// Matches the part of a path that follows `/v1/cluster`.
    pub fn of(rest: &'a str) -> Option<Self> {
        let mut parts = rest.split('/');
        let empty = parts.next()?;
        if !empty.is_empty() {
            return None;
        }

        let parts = (parts.next(), parts.next(), parts.next(), parts.next());
        Some(match parts {
            (Some("checks"), None, None, None) => Self::Checks,
            (Some("nodes"), None, None, None) => Self::Nodes,
            (Some("nodes"), Some(id), None, None) if !id.is_empty() => Self::Node(id),
            (Some("nodes"), Some(id), Some("drain"), None) if !id.is_empty() => Self::NodeDrain(id),
            (Some("preferred-dc"), None, None, None) => Self::PreferredDc,
            (Some("primary"), None, None, None) => Self::Primary,
            (Some("primary"), Some("continue-alone"), None, None) => Self::ContinueAlone,
            (Some("shards"), Some(shard), Some("leader"), None) if !shard.is_empty() => {
                Self::ShardLeader(shard)
            }
            (Some("moves"), None, None, None) => Self::Moves,
            (Some("rebalance"), None, None, None) => Self::Rebalance,
            (Some("recover"), None, None, None) => Self::Recover,
            (Some("take-over"), None, None, None) => Self::TakeOver,
            (Some("finalize-upgrade"), None, None, None) => Self::FinalizeUpgrade,
            (Some("sinks"), None, None, None) => Self::Sinks,
            (Some("archivers"), None, None, None) => Self::Archivers,
            (Some("snapshot"), None, None, None) => Self::Snapshot,
            (Some("log"), None, None, None) => Self::Log,
            _ => return None,
        })
    }

    /// The route's name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Status => "cluster",
            Self::Checks => "cluster_checks",
            Self::Nodes => "cluster_nodes",
            Self::Node(_) => "cluster_node",
            Self::NodeDrain(_) => "cluster_node_drain",
            Self::PreferredDc => "cluster_preferred_dc",
            Self::Primary => "cluster_primary",
            Self::ContinueAlone => "cluster_continue_alone",
            Self::ShardLeader(_) => "cluster_shard_leader",
            Self::Moves => "cluster_moves",
            Self::Rebalance => "cluster_rebalance",
            Self::Recover => "cluster_recover",
            Self::TakeOver => "cluster_take_over",
            Self::FinalizeUpgrade => "cluster_finalize_upgrade",
            Self::Sinks => "cluster_sinks",
            Self::Archivers => "cluster_archivers",
            Self::Snapshot => "cluster_snapshot",
            Self::Log => "cluster_log",
        }
    }

    /// The route's methods, formatted for the `Allow` header.
    pub fn allow(self) -> &'static str {
        match self {
            Self::Status | Self::Checks | Self::Moves | Self::Log => "GET, HEAD",
            Self::Node(_) => "DELETE",
            Self::Nodes
            | Self::NodeDrain(_)
            | Self::PreferredDc
            | Self::Primary
            | Self::ContinueAlone
            | Self::ShardLeader(_)
            | Self::Rebalance
            | Self::Recover
            | Self::TakeOver
            | Self::FinalizeUpgrade
            | Self::Sinks
            | Self::Archivers
            | Self::Snapshot => "POST",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_paths_match_their_routes() {
        let cases = [
            ("/nodes", ClusterRoute::Nodes),
            ("/nodes/5", ClusterRoute::Node("5")),
            ("/nodes/5/drain", ClusterRoute::NodeDrain("5")),
            ("/preferred-dc", ClusterRoute::PreferredDc),
            ("/primary", ClusterRoute::Primary),
            ("/primary/continue-alone", ClusterRoute::ContinueAlone),
            ("/shards/3/leader", ClusterRoute::ShardLeader("3")),
            ("/moves", ClusterRoute::Moves),
            ("/rebalance", ClusterRoute::Rebalance),
            ("/recover", ClusterRoute::Recover),
            ("/take-over", ClusterRoute::TakeOver),
            ("/finalize-upgrade", ClusterRoute::FinalizeUpgrade),
            ("/snapshot", ClusterRoute::Snapshot),
        ];
        for (rest, route) in cases {
            assert_eq!(ClusterRoute::of(rest), Some(route), "{rest}");
        }
        for rest in [
            "",
            "/",
            "s",
            "nodes",
            "/nodes/",
            "/nodes//drain",
            "/nodes/5/",
            "/nodes/5/undrain",
            "/nodes/5/drain/x",
            "/shards",
            "/shards/3",
            "/shards//leader",
            "/moves/1",
        ] {
            assert_eq!(ClusterRoute::of(rest), None, "{rest}");
        }
    }
}
