//! A webhook sink with a backlog, whose service is slow.

use super::{Hook, Service, WITHIN, hook_to};
use crate::sale::erasure::{LEAVER, erase, has_leaver};
use qiang_tests::{Node, TcpProxy, wait_until};
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;

/// Makes each request take a tenth of a second, because the service's response has 100,000 bytes.
fn slow_link_to(service: &Service) -> TcpProxy {
    let link = TcpProxy::start((Ipv4Addr::LOCALHOST, service.port).into());
    link.slow_down(1_000_000);
    link
}

fn hook_through(link: &TcpProxy, node: &Node, state: &str) -> Command {
    hook_to(&format!("http://{}/", link.address()), node, &node.scratch(state))
}

fn sell(node: &Node, orders: usize) {
    node.promotion("A").quantity(10_000).create();
    let ids: Vec<String> = (0..orders).map(|number| format!("o-{number}")).collect();
    for ids in ids.chunks(500) {
        let grabs: Vec<_> = ids.iter().map(|id| node.grab(id, id).of("A", 1).body()).collect();
        node.grab_batch(&grabs).expect(200);
    }
}

#[test]
fn a_sender_reads_again_only_what_it_will_soon_deliver() {
    let node = Node::start();
    sell(&node, 2000);

    // Each of sixteen senders has to read the changes of the others too.
    for (feed, senders, ratio_max) in [("changes", 16, 30), ("changes", 1, 6), ("flows", 1, 6)] {
        let service = Service::start(0);
        let link = slow_link_to(&service);
        let meter = TcpProxy::start(node.http_address().parse().expect("an address"));

        let mut hook = hook_through(&link, &node, &format!("{feed}-{senders}.json"));
        hook.env("QIANG_SERVER", meter.address().to_string()).args(["--feed", feed]);
        if senders > 1 {
            hook.arg(format!("--concurrency={senders}"));
        }
        let _running = Hook(hook.spawn().expect("a webhook"));

        // The first read of the backlog does not count.
        service.wait_for(2 * senders);
        let read_before = meter.bytes_read();
        let received = service.wait_for(25 * senders);
        let read = meter.bytes_read() - read_before;

        let delivered: usize = received.iter().map(|request| request.body.len()).sum();
        assert!(read <= ratio_max * delivered, "{senders} of {feed}: {read} for {delivered} bytes");
    }
}

#[test]
fn a_buyer_who_is_erased_while_her_changes_wait_is_not_sent() {
    let node = Node::start();
    sell(&node, 15);
    for number in 0..15 {
        let order = format!("erased-{number}");
        node.grab(&order, LEAVER).of("A", 1).granted();
        node.order(&order).confirm().expect(200);
    }

    // The first request gets its response only once this lock is released.
    let service = Service::start(0);
    let blocked = service.refusals.lock().expect("the lock is not poisoned");
    let link = slow_link_to(&service);
    let mut hook = hook_through(&link, &node, "webhook.json");
    let _running =
        Hook(hook.args(["--feed=changes", "--types=order.granted"]).spawn().expect("a webhook"));
    wait_until(WITHIN, "the sink has connected", || {
        let holders = Arc::strong_count(&service.refusals);
        (holders > 2).then_some(()).ok_or(holders.to_string())
    });

    erase(&node, LEAVER).expect(200);
    drop(blocked);

    service.wait_for(30);
    let bodies = service.bodies().concat();
    assert!(!has_leaver(&bodies), "{bodies}");
}
