//! Chooses ports for the servers of a test.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU16, Ordering};
use tokio::net::TcpSocket;

/// Returns a port that is currently free.
///
/// Ports are below the ephemeral range, so an outgoing connection never takes the port of a node
/// that is briefly down. All tests share one counter.
pub fn free_port() -> u16 {
    const FIRST: u16 = 20_000;
    const COUNT: u16 = 12_000;
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = u16::try_from(std::process::id() * 61 % u32::from(COUNT)).expect("below COUNT");
    for _ in 0..COUNT {
        let step = NEXT.fetch_add(1, Ordering::Relaxed) % COUNT;
        let port = FIRST + (start + step) % COUNT;
        if is_free(port) {
            return port;
        }
    }
    panic!("no free port between {FIRST} and {}", FIRST + COUNT);
}

/// Finds `count` consecutive free ports whose peer ports (100 higher) are free too, as a demo
/// needs, and returns the first. Each call uses a different block of ports.
pub fn free_port_range(count: u16) -> u16 {
    const FIRST: u16 = 10_000;
    const BLOCK: u16 = 200;
    const BLOCKS: u16 = 50;
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = u16::try_from(std::process::id() % u32::from(BLOCKS)).expect("below BLOCKS");
    for _ in 0..BLOCKS {
        let step = NEXT.fetch_add(1, Ordering::Relaxed) % BLOCKS;
        let first = FIRST + (start + step) % BLOCKS * BLOCK;
        if (first..first + count).all(|port| is_free(port) && is_free(port + 100)) {
            return first;
        }
    }
    panic!("no {count} neighbouring ports are free");
}

/// The probe binds but does not listen. A child process that another test is starting holds a copy
/// of the socket for a moment, and a listening copy would block the port.
fn is_free(port: u16) -> bool {
    let probe = TcpSocket::new_v4().expect("a socket");
    probe.set_reuseaddr(true).expect("a socket option");
    probe.bind((Ipv4Addr::LOCALHOST, port).into()).is_ok()
}
