//! The checks of the nodes, their resources and the cluster's switches.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use qiang_api::cluster_config::ClusterConfig;
use qiang_api::reply::checks_view::CheckView;
use qiang_api::reply::cluster_view::{ClusterView, GroupView, NodeView, PrimaryState};
use qiang_api::reply::generation_view::StandingView;
use qiang_engine::limits::CLOCK_TOLERANCE_MS;
use qiang_raft::WITNESS_DC;

use super::findings::Findings;

/// As in the alert `QiangMemoryFills`.
const MEMORY_PERCENT_MAX: u64 = 75;

/// As in the alert `QiangDiskFills`.
const FREE_BYTES_MIN: u64 = 5 << 30;

const SEE_STATUS: &str = "Run `qiang status` for the cause";

/// The remedy for a node that [may have the only copy](ClusterView::may_have_only_copy) of orders.
pub(super) fn keep_node(view: &ClusterView) -> &'static str {
    // While the election waits for a voter, the other nodes must not simply be started.
    if view.awaited_voter.is_some() || view.nodes.len() == 1 {
        return "Keep each faulted or stalled node running, and run `qiang status` for the next steps";
    }

    "Keep each faulted or stalled node running. Start the voters that are down, wait ten seconds, \
     and then ask each of the other voters with `qiang status --server ADDRESS` whether the \
     election waits"
}

/// The nodes that belong to the cluster and have responded.
fn reachable(view: &ClusterView) -> impl Iterator<Item = &NodeView> {
    view.nodes.iter().filter(|node| !node.is_absent())
}

pub(crate) fn health(view: &ClusterView) -> CheckView {
    let mut found = Findings::default();
    let others = &view.other_generations;
    if let Some(winner) = others.iter().find(|other| other.stops_sales()) {
        // Every other finding follows from this one.
        let address = &winner.peer_address;
        let detail = format!("split brain: the generation at {address} sells instead");
        found.fail(detail, "Run `qiang status`, which says how to resolve it");
        return found.into_check("nodes", "");
    }

    let is_fenced = view.node(view.told_by).is_some_and(|node| node.fenced.is_some());
    if is_fenced && !view.awaits_recovery() {
        // The other nodes reject this one, so it cannot tell whether they run or sell.
        found.fail(
            format!("node {} was replaced or removed, and sells nothing", view.told_by),
            "Check a node of the cluster that continues. Run `qiang status` for the cause",
        );
        return found.into_check("nodes", "");
    }

    if let Some(voter) = view.awaited_voter {
        // The usual remedies for that node could lose the orders that only it has.
        let detail = format!("the election waits for node {voter}, which must be kept");
        found.fail(detail, "Run `qiang status`, which says how to resolve it");
        return found.into_check("nodes", "");
    }

    if let Some(other) = &view.second_life {
        let detail = format!("another cluster at {} has the same units", other.peer_address);
        found.fail(detail, SEE_STATUS);
    }
    for other in others {
        let address = &other.peer_address;
        if other.standing == StandingView::Undecided {
            found.warn(format!("another generation was seen at {address}"), SEE_STATUS);
        }
    }
    if view.old_side_can_win() && !view.awaits_take_over() {
        found.warn(
            "the cluster that this one replaces can still win if it returns",
            "Once buyers reach only this cluster and its paid orders are recovered, run `qiang raft take-over`",
        );
    }

    if let Some(differing) = &view.differing_replicas {
        let sides = differing.named_sides();
        found.fail(format!("the replicas on nodes {sides} differ"), SEE_STATUS);
    }

    if view.awaits_take_over() {
        found.fail(
            "this cluster may lack orders, and sells nothing yet",
            "Recover the paid orders first, and then run `qiang raft take-over`",
        );
    } else if let Some(stop) = &view.not_selling {
        found.fail(format!("sales have stopped: {}", stop.detail), SEE_STATUS);
    } else if !view.shards.iter().all(|shard| shard.deciding) {
        found.fail("no leader accepts writes", SEE_STATUS);
    }

    for node in &view.nodes {
        check_node(view, node, &mut found);
    }
    for (from, to) in view.broken_links() {
        let detail = format!("node {to} does not respond to node {from}");
        found.fail(detail, "Repair the network between them");
    }

    let count = view.nodes.len();
    found.into_check("nodes", format!("{count} of {count} ready"))
}

fn check_node(view: &ClusterView, node: &NodeView, found: &mut Findings) {
    let id = node.id;
    if node.disk_stalled == Some(true) {
        let remedy = if view.may_have_only_copy(node) {
            keep_node(view)
        } else {
            "Repair or replace that disk, and restart no other node meanwhile"
        };
        return found.fail(format!("the disk of node {id} is stalled"), remedy);
    }

    if node.disk_slow == Some(true) {
        found.warn(
            format!("the disk of node {id} is too slow for a failover"),
            "Use a faster disk, or raise peer.election_timeout_ms",
        );
    }

    // `switches` reports a drained node.
    if node.state != "ready" && !node.is_only_drained() {
        let detail = format!("node {id} ({}) is {}", node.http_address, node.state);
        let remedy = if view.may_have_only_copy(node) {
            keep_node(view)
        } else if node.problem.is_some() {
            SEE_STATUS
        } else if view.awaits_recovery() {
            "A recovery has not finished on the responding node. Check again in a few seconds"
        } else if view.lacks_quorum() {
            // A removal needs a quorum, and the node may have the newest orders.
            "Start it or repair its network, because the cluster has no quorum"
        } else {
            "Start it, wait until it has caught up, or remove it"
        };
        found.fail(detail, remedy);
    }
}

pub(super) fn redundancy(view: &ClusterView) -> CheckView {
    let mut voters: BTreeMap<&str, usize> = BTreeMap::new();
    for node in &view.nodes {
        *voters.entry(&node.dc).or_default() += usize::from(node.voter);
    }
    let total: usize = voters.values().sum();

    let mut found = Findings::default();
    if view.groups().any(|group| group.has_quorum != Some(true)) {
        found.fail("a Raft group has no quorum", SEE_STATUS);
    } else if !view.groups().all(GroupView::votes_as_planned) {
        found.fail("the voters are not the planned ones", SEE_STATUS);
    }

    if let Some(primary) = &view.primary {
        if let Some(alone) = &primary.alone {
            let detail = format!("grabs are stored in one data centre, {}", alone.dc);
            found.fail(detail, "Restore the other data centre");
        }
        if primary.state == PrimaryState::Waiting {
            found.fail("sales wait for the other data centre", SEE_STATUS);
        }
    } else if let Some((dc, _)) = voters.iter().find(|(_, count)| 2 * **count > total) {
        let detail = format!("the loss of data centre {dc} can lose acknowledged grabs");
        if voters.len() > 1 {
            found.fail(detail, "Add a node in the other data centre");
        } else {
            found.warn(detail, "Run two nodes in each of two data centres");
        }
    } else {
        for site in view.indispensable_sites(WITNESS_DC) {
            found.warn(
                format!("despite the witness, the loss of site {site} stops sales"),
                "Run one witness, and one or two nodes in each of two data centres, equally many in both",
            );
        }
    }

    let spread: Vec<String> = voters.iter().map(|(dc, count)| format!("{count} in {dc}")).collect();
    found.into_check("redundancy", format!("voters: {}", spread.join(", ")))
}

pub(super) fn versions(view: &ClusterView) -> CheckView {
    let versions = view.nodes.iter().filter_map(|node| node.version.as_deref());
    let versions = Vec::from_iter(versions.collect::<BTreeSet<_>>());
    let detail = format!("the nodes run {}", versions.join(" and "));

    let mut found = Findings::default();
    if versions.len() > 1 {
        found.fail(&detail, "Finish the upgrade, or roll it back");
    }
    // Such a node cannot report its version.
    for node in view.nodes.iter().filter(|node| node.state == "outdated") {
        found.fail(
            format!("node {} runs an older binary", node.id),
            "Restart it with the binary of the others",
        );
    }
    found.into_check("versions", detail)
}

pub(super) fn leader(view: &ClusterView, dc: &str) -> CheckView {
    let mut found = Findings::default();
    let Some(leader) = view.shards.first().and_then(|sales| view.node(sales.leader?)) else {
        found.fail("there is no leader", SEE_STATUS);
        return found.into_check("leader", "");
    };

    if view.lacks_quorum() {
        found.fail("there is no leader with a quorum", SEE_STATUS);
        return found.into_check("leader", "");
    }

    let detail = format!("node {} leads, in data centre {}", leader.id, leader.dc);
    if !view.nodes.iter().any(|node| node.dc == dc) {
        let remedy = "Name a data centre that `qiang status` lists";
        found.fail(format!("no node is in data centre {dc}"), remedy);
    } else if leader.dc != dc {
        found.fail(&detail, remedy_for_leader(view, dc));
    }

    found.into_check("leader", detail)
}

/// The next step towards a leader in `dc`. A move would wait in vain if no voter there can lead.
fn remedy_for_leader(view: &ClusterView, dc: &str) -> String {
    match view.available_voters(dc).min_by_key(|node| node.is_drained()) {
        None => format!("First repair a node in data centre {dc}"),
        Some(node) if node.is_drained() => format!("Run `qiang raft drain {} --undo`", node.id),
        Some(_) => format!("Run `qiang raft move-leaders --dc {dc}`"),
    }
}

pub(super) fn clocks(view: &ClusterView) -> CheckView {
    let mut found = Findings::default();
    let mut largest_ms = 0;
    for node in reachable(view) {
        let id = node.id;
        let offset_ms = node.clock_offset_ms.map(i64::unsigned_abs);
        match offset_ms {
            Some(ms) if ms > CLOCK_TOLERANCE_MS => found.fail(
                format!("the clock of node {id} is off by {ms} ms"),
                "Check `chronyc tracking` on that machine",
            ),
            None if id != view.told_by => found.warn(
                format!("the clock of node {id} has not been compared yet"),
                "Check again in a few seconds",
            ),
            _ => largest_ms = largest_ms.max(offset_ms.unwrap_or(0)),
        }
    }

    found.into_check("clocks", format!("they agree within {largest_ms} ms"))
}

pub(super) fn memory(view: &ClusterView) -> CheckView {
    let mut found = Findings::default();
    let mut highest = 0;
    for node in reachable(view) {
        let id = node.id;
        let bytes = node.memory_needed_bytes.zip(node.memory_budget_bytes);
        let percent =
            bytes.map(|(needed, budget)| needed.saturating_mul(100).div_ceil(budget.max(1)));

        let remedy = match node.disk_stalled {
            Some(true) if view.may_have_only_copy(node) => keep_node(view),
            Some(true) => "Repair its stalled disk, or stop the node",
            _ => "Give it more memory, or lower order_retention_ms",
        };

        match percent {
            _ if node.memory_full == Some(true) => {
                found.fail(format!("the memory of node {id} is full"), remedy);
            }
            Some(percent) if percent > MEMORY_PERCENT_MAX => {
                found.fail(format!("node {id} needs {percent} % of its budget"), remedy);
            }
            Some(percent) => highest = highest.max(percent),
            None => found.warn(
                format!("node {id} does not report its memory"),
                "Read its metric qiang_memory_needed_bytes",
            ),
        }
    }

    found.into_check("memory", format!("no node needs more than {highest} % of its budget"))
}

/// The unit of the console's table of nodes.
fn gibibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1_u32 << 30)
}

pub(super) fn disk(view: &ClusterView) -> CheckView {
    let mut found = Findings::default();
    for node in reachable(view) {
        let id = node.id;
        match node.disk_free_bytes {
            Some(free) if free < FREE_BYTES_MIN || node.disk_full == Some(true) => {
                let detail = format!("node {id} has {:.1} GiB free", gibibytes(free));
                found.fail(detail, "Enlarge the disks");
            }
            Some(_) => {}
            None => found.warn(
                format!("node {id} does not report its free space"),
                "Run `df` on its data directory",
            ),
        }
    }

    let least = reachable(view).filter_map(|node| node.disk_free_bytes).min();
    let detail = least.map_or("no node reports its free space".to_owned(), |bytes| {
        format!("every node has {:.1} GiB free or more", gibibytes(bytes))
    });
    found.into_check("disk", detail)
}

pub(super) fn certificates(view: &ClusterView, now: Timestamp) -> CheckView {
    let mut found = Findings::default();
    let mut first = None;
    for node in &view.nodes {
        let Some(certificate) = &node.certificate else {
            continue;
        };

        let at = certificate.expires_at;
        first = first.filter(|first| *first < at.timestamp()).or(Some(at.timestamp()));
        if certificate.expires_soon(now) {
            let name = &certificate.name;
            let detail = format!("the {name} certificate of node {} ends at {at}", node.id);
            found.fail(detail, "Renew it, for example with `qiang init DIRECTORY --renew`");
        }
    }

    let Some(first) = first else {
        return found.into_unused("certificates", "no node uses TLS");
    };
    let days = first.duration_since(now).as_hours() / 24;
    found.into_check("certificates", format!("the first expires in {days} days"))
}

/// Temporary measures that an operator may have forgotten to end.
pub(super) fn switches(view: &ClusterView, config: &ClusterConfig) -> CheckView {
    let mut found = Findings::default();
    if config.degraded {
        found.fail("degraded lowers all limits", "Run `qiang config set degraded=false`");
    }

    if config.is_rate_zero() {
        found.fail(
            "the default rate limit is 0, so every sale without its own refuses all grabs",
            "Run `qiang config set rate=null`",
        );
    }

    for node in &view.nodes {
        if node.is_drained() {
            let id = node.id;
            let remedy = format!("Run `qiang raft drain {id} --undo`");
            found.fail(format!("node {id} is drained"), remedy);
        }
    }

    if let Some(hold) = &view.expiry_hold {
        let detail = format!("no unpaid order expires before {}", hold.until);
        if hold.reason == "operator" {
            found.fail(detail, "Run `qiang config set expiry_held_until=null`");
        } else {
            found.warn(detail, "This hold follows an outage, and ends by itself");
        }
    }

    if view.upgrade.is_some_and(|upgrade| upgrade.held && upgrade.rollback_possible) {
        found.warn(
            "upgrade.hold keeps the features of the new version off",
            "Run `qiang raft finalize-upgrade` once you no longer need a rollback",
        );
    }

    found.into_check("switches", "none is left on")
}
