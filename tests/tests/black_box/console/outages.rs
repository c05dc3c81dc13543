//! What the console shows while nodes fail.

use std::process::Command;
use std::time::Duration;

use qiang_tests::{Browser, Cluster, Node, NodeBuilder, TestCa, binary, run, wait_until};

const READS_FAIL_WITHIN: Duration = Duration::from_secs(30);

/// A script for the command that the page prints.
const COMMAND: &str = "return front.querySelector('pre').innerText";

/// A command as the page has printed it, with its question answered.
fn confirmed(printed: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(printed.strip_prefix("qiang ").expect("a command").split(' ')).arg("--yes");
    command
}

/// A node serves reads for a moment after it has lost its quorum. A page that is loaded in that
/// moment keeps showing its data.
fn wait_until_reads_fail(node: &Node) {
    wait_until(READS_FAIL_WITHIN, "reads fail", || {
        let response = node.try_get("/v1/promotions").map_err(|error| error.to_string())?;
        let has_failed = response.status == 503;
        has_failed.then_some(()).ok_or(response.to_string())
    });
}

#[test]
fn the_console_reports_a_dead_leader_and_guides_recovery_from_a_lost_quorum() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let mut cluster = Cluster::of_four();
    cluster.node(1).promotion("phone").create();
    page.open(cluster.node(3), "cluster")
        .sees("all nodes are reachable")
        .sees("no archiver has reported a backup")
        .sees("But these checks have failed")
        .does_not_see("All systems operational");
    let roles = "return front.innerText.match(/Healthy\\s+\\w+/g).map((own) => own.split(/\\s+/)[1]).join()";
    // After an unplanned election, the leadership returns to node 1.
    page.until(&format!("{roles} === 'Leader,Follower,Follower,Follower'"));

    cluster.node_mut(1).kill();
    page.sees("Sales are running, but the cluster needs attention.")
        .sees("is the leader while node 1 is unavailable")
        .sees("No redundancy left")
        .does_not_see("Moving leadership");

    page.open(cluster.node(3), "day").sees("Missed demand ≥ 0").press("Cluster");

    cluster.node_mut(2).kill();
    wait_until_reads_fail(cluster.node(3));
    page.sees("No quorum").press("Promotions").sees("unavailable until the cluster has a quorum");
    page.press("How to fix this")
        .sees("Node 1, 2: Unreachable")
        .sees("Node 3, 4: Not serving")
        .does_not_see("Load shedding");

    let address = cluster.node(3).http_address();
    assert_eq!(page.until(COMMAND), format!("qiang raft recover --dc b --server http://{address}"));

    let authority = TestCa::new();
    the_printed_recovery_works_with_tls(&page, cluster.node_mut(3), &authority);
    a_replaced_node_says_so(&page, cluster.node_mut(1));
}

fn the_printed_recovery_works_with_tls(page: &Browser, survivor: &mut Node, authority: &TestCa) {
    survivor.kill();
    survivor.set_env("QIANG_HTTP__TLS_CERTIFICATE", &authority.file("node.pem"));
    survivor.set_env("QIANG_HTTP__TLS_KEY", &authority.file("node.key"));
    survivor.launch(false);

    let server = format!("https://{}", survivor.http_address());
    let ca = authority.file("authority.pem");
    wait_until(READS_FAIL_WITHIN, "the node serves over TLS", || {
        survivor.cli(&["config", "get", "--server", &server, "--ca", &ca]).if_ok()
    });

    let printed = page.open_over_tls(survivor, "cluster").until(COMMAND);
    run(confirmed(&printed).env("QIANG_CA", ca)).ok();

    page.press("Promotions").sees("phone On sale");
    page.press("Cluster").sees("Node 3").sees("No redundancy left");
}

fn a_replaced_node_says_so(page: &Browser, replaced: &mut Node) {
    replaced.launch(false);
    wait_until_reads_fail(replaced);

    for view in ["promotions", "cluster"] {
        page.open(replaced, view).reload().sees("This node was replaced");
        page.does_not_see("No quorum is reachable").does_not_see("Start node");
        page.does_not_see("until the cluster has a quorum").does_not_see("take-over");
        page.sees("run qiang status --server").does_not_see("`");
    }

    // The page gets a changed copy of the token, which may not read the cluster.
    page.until(
        "const real = fetch;
        return window.fetch = async (url, options) => {
            const response = await real(url, options);
            if (url.pathname !== '/v1/token') return response;
            return Response.json({...await response.json(), permissions: ['read_promotions']}, response);
        }",
    );
    page.open(replaced, "promotions").sees("This node takes no part in the cluster");
    page.sees("be in a recovery, or wait to be added").does_not_see("Retrying automatically");

    let checked = replaced.cli(&["check"]).stdout;
    assert!(checked.contains("was replaced") && !checked.contains("Start it or"), "{checked}");
}

#[test]
fn a_console_that_cannot_work_says_why() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let mut node = Node::builder().prepare();
    let own_address = node.peer_address();
    node.set_flags(&["--peers", &own_address, "--expect", "2"]);
    node.launch(false);
    wait_until_reads_fail(&node);

    page.open(&node, "promotions").sees("this node has no cluster yet");
    page.does_not_see("The console has not started");

    // A file of another version lacks what this one imports, so no script runs.
    page.block("*/frame.js").reload().sees("open the console at one node's own address");
}

#[test]
fn a_follower_reports_a_lost_quorum_although_it_reaches_its_leader() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let mut cluster = Cluster::of_four();
    for id in [3, 4] {
        cluster.node_mut(id).kill();
    }
    wait_until_reads_fail(cluster.node(2));
    page.open(cluster.node(2), "promotions").sees("unavailable until the cluster has a quorum");
    page.press("How to fix this").sees("Node 1, 2: Not serving").sees("Start node 3, 4");
    page.open(cluster.node(2), "sheet")
        .upload("sale.csv", b"id,quantity\ntea,5\n")
        .sees("The cluster is temporarily unavailable.")
        .does_not_see("with errors");
}

#[test]
fn a_node_that_knows_no_voters_reports_the_lost_quorum_without_advice() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    page.open(&node, "cluster").sees("all nodes are reachable");
    // A node reports this only for a moment during a recovery, so the page gets a changed copy.
    page.until(
        "const real = fetch;
        window.fetch = async (url, options) => {
            const response = await real(url, options);
            if (new URL(response.url).pathname !== '/v1/cluster') return response;
            const cluster = await response.json();
            for (const node of cluster.nodes) node.voter = false;
            for (const shard of cluster.shards) shard.has_quorum = false;
            return Response.json(cluster, { headers: response.headers });
        };
        return true;",
    );
    page.sees("No quorum").sees("Not serving: Shards 0").does_not_see("qiang raft recover --dc");
}

#[test]
fn without_a_quorum_the_console_says_to_keep_a_faulted_voter_running() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    page.open(&node, "cluster").sees("all nodes are reachable");

    // The page gets a changed copy, in which a second voter is faulted and a third is down.
    page.until(
        "const real = fetch;
        window.fetch = async (url, options) => {
            const response = await real(url, options);
            if (new URL(response.url).pathname !== '/v1/cluster') return response;
            const cluster = await response.json();
            cluster.nodes.push({ ...cluster.nodes[0], id: 2, state: 'faulted' });
            cluster.nodes.push({ ...cluster.nodes[0], id: 3, state: 'unreachable' });
            for (const shard of cluster.shards) shard.has_quorum = false;
            return Response.json(cluster, { headers: response.headers });
        };
        return true;",
    );

    let advice = "Node 2 may have the only copy of some orders. Keep it running";
    page.sees(advice).does_not_see("Start node 2").does_not_see("`");
    page.sees("start the voters that are down, wait ten seconds, and then ask each");
    page.press("Promotions").sees(advice).does_not_see("Start the missing nodes");
    page.does_not_see("`");
    page.sees("Start node 3, or repair the network connection");
}

#[test]
fn the_console_offers_a_move_to_the_preferred_data_centre_while_the_planned_leader_is_down() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    page.open(&node, "cluster").sees("all nodes are reachable");
    page.does_not_see("Move the leader here");

    // The page gets a changed copy, in which node 3 leads elsewhere in place of node 2.
    page.until(
        "const real = fetch;
        window.fetch = async (url, options) => {
            const response = await real(url, options);
            if (new URL(response.url).pathname !== '/v1/cluster') return response;
            const cluster = await response.json();
            cluster.nodes.push({ ...cluster.nodes[0], id: 2, state: 'unreachable' });
            for (const shard of cluster.shards) Object.assign(shard, { leader: 3, planned_leader: 2 });
            return Response.json(cluster, { headers: response.headers });
        };
        return true;",
    );
    page.sees("Move the leader here");
}

#[test]
fn an_operator_holds_expiry_and_ends_the_hold() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    page.open(&node, "config")
        .press("Hold expiry")
        .sees("A hold lasts at most 24 hours")
        .press("Hold expiry")
        .sees("Expiry is held until");
    assert_eq!(node.wait_for_expiry_hold()["reason"], "operator");

    page.press("Roll back").sees("nothing to roll back").sees("A rollback keeps the hold");
    page.until("return !find('button', 'Roll back')");
    page.press("Close");

    page.press("End the hold")
        .sees("All overdue orders expire at once")
        .press("End the hold")
        .sees("Configuration version 2 applied");
    assert!(node.get("/v1/cluster").expect(200)["expiry_hold"].is_null());
}

#[test]
fn the_console_sets_a_primary_and_shows_when_it_is_alone() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let mut cluster = Cluster::of_four_with(NodeBuilder::slow_to_elect);
    page.open(cluster.node(1), "cluster")
        .press("Make primary")
        .press("Make a the primary")
        .sees("Clear primary");
    cluster.settle();
    page.sees("all nodes are reachable").does_not_see("is a learner");

    cluster.node_mut(3).kill();
    cluster.node_mut(4).kill();
    page.sees("Grabs are stored in one data centre, a, since");

    the_printed_steps_replace_a_lost_primary(&page, &mut cluster);
}

fn the_printed_steps_replace_a_lost_primary(page: &Browser, cluster: &mut Cluster) {
    for id in [1, 2] {
        cluster.node_mut(id).kill();
    }
    for id in [3, 4] {
        cluster.node_mut(id).launch(false);
    }
    wait_until_reads_fail(cluster.node(3));

    page.open(cluster.node(3), "cluster").sees("a is the primary, and may still be selling alone");
    let recover = page.until(COMMAND);
    let take_over = page.until("return front.querySelectorAll('pre')[1].innerText");

    run(&mut confirmed(&recover)).ok();
    page.sees("sells nothing yet").sees("No redundancy left").does_not_see("Sales are running");

    run(&mut confirmed(&take_over)).ok();
    page.sees("Sales are running");
}
