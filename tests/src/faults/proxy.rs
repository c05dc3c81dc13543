//! A TCP proxy that can drop or throttle traffic.
//!
//! To put it between nodes, a node advertises the proxy's address as its peer address. A proxy can
//! also forward into a [`Host`], so that clients outside the virtual network can reach it.
//!
//! Invariant: as with real TCP, a connection delivers a prefix of the bytes sent, without gaps. So
//! a connection that has lost bytes never delivers more. It stays open and silent during the cut,
//! and [`TcpProxy::heal`] closes it.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

use super::disturbances::Disturbances;
use crate::{Host, free_port};

const LOCK: &str = "the lock is not poisoned";

/// A proxy in front of one address. Dropping it closes its port and all its connections.
#[derive(Debug)]
pub struct TcpProxy {
    address: SocketAddr,
    shared: Arc<Shared>,
    listener: Option<JoinHandle<()>>,
    disturbances: Disturbances,
}

#[derive(Debug)]
struct Shared {
    target: SocketAddr,
    /// The virtual host of the target, if it has one.
    host: Option<Host>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    cut: bool,
    ended: bool,
    /// The bandwidth limit per connection and direction, if any.
    bytes_per_second: Option<u32>,
    connections: Vec<Arc<Connection>>,
    bytes_read: usize,
}

#[derive(Debug)]
struct Connection {
    /// The client's socket and the target's. A connection accepted during a cut has no target
    /// socket.
    ends: Vec<TcpStream>,
    /// Written only while the state is locked, so that no connection is marked after `heal`.
    has_lost_bytes: AtomicBool,
}

impl TcpProxy {
    /// Starts a proxy to `target` on a free loopback port. The target need not be listening yet.
    pub fn start(target: SocketAddr) -> Self {
        Self::start_with(target, None)
    }

    /// Like [`Self::start`], for a `target` inside `host`.
    pub fn start_into(host: Host, target: SocketAddr) -> Self {
        Self::start_with(target, Some(host))
    }

    fn start_with(target: SocketAddr, host: Option<Host>) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, free_port()));
        let listener = listener.expect("a port that was just free");
        let address = listener.local_addr().expect("it is bound");
        let state = Mutex::default();
        let shared = Arc::new(Shared { target, host, state });

        let listening = Arc::clone(&shared);
        let listener = std::thread::spawn(move || {
            for near in listener.incoming() {
                if listening.state().ended {
                    return;
                }
                // An error means that the client has already disconnected.
                if let Ok(near) = near {
                    listening.connect(near);
                }
            }
        });

        Self {
            address,
            shared,
            listener: Some(listener),
            disturbances: Disturbances::of_this_test(),
        }
    }

    /// The address that the proxy listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The bytes that the proxy has read so far, in both directions.
    pub fn bytes_read(&self) -> usize {
        self.shared.state().bytes_read
    }

    /// Silently drops all further bytes in both directions, except those already being forwarded.
    /// Connections stay open, and new ones are accepted but not forwarded.
    pub fn cut(&self) {
        self.disturbances.on_fault();
        self.shared.state().cut = true;
    }

    /// Limits the bandwidth of each connection in each direction.
    pub fn slow_down(&self, bytes_per_second: u32) {
        self.disturbances.on_fault();
        self.shared.state().bytes_per_second = Some(bytes_per_second);
    }

    /// Closes all open connections, as a server does with idle ones.
    pub fn close_connections(&self) {
        for connection in self.shared.state().connections.drain(..) {
            connection.close();
        }
    }

    /// Ends the cut. Connections that lost bytes are closed, so that their clients reconnect.
    pub fn heal(&self) {
        let mut state = self.shared.state();
        state.cut = false;
        state.connections.retain(|connection| {
            let is_intact = !connection.has_lost_bytes.load(Ordering::Relaxed);
            if !is_intact {
                connection.close();
            }
            is_intact
        });
    }
}

impl Drop for TcpProxy {
    fn drop(&mut self) {
        self.shared.state().ended = true;
        // Wake the listener thread, which is blocked in `accept`.
        drop(TcpStream::connect(self.address));
        if let Some(listener) = self.listener.take() {
            // That thread has already reported any panic. Repeating it here would hide the test's
            // own.
            drop(listener.join());
        }
        self.close_connections();
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect(LOCK)
    }

    /// Connects a new client to the target. Closes the client's connection if the target is not
    /// listening.
    fn connect(self: &Arc<Self>, near: TcpStream) {
        let mut ends = vec![near];
        let is_cut = self.state().cut;
        if !is_cut {
            let far = match &self.host {
                Some(host) => host.connect(self.target),
                None => TcpStream::connect(self.target),
            };
            let Ok(far) = far else { return };
            ends.push(far);
        }
        for end in &ends {
            end.set_nodelay(true).expect("a TCP option");
        }

        let connection = Arc::new(Connection { ends, has_lost_bytes: AtomicBool::new(is_cut) });
        let mut state = self.state();
        if is_cut && !state.cut {
            // The cut ended in the meantime, so `heal` will not close this connection.
            return connection.close();
        }

        // Forget finished connections, which no copy thread references any more.
        state.connections.retain(|connection| {
            Arc::strong_count(connection) > 1 || connection.has_lost_bytes.load(Ordering::Relaxed)
        });
        state.connections.push(Arc::clone(&connection));
        drop(state);

        if !is_cut {
            for from in [0, 1] {
                let (shared, connection) = (Arc::clone(self), Arc::clone(&connection));
                std::thread::spawn(move || shared.copy(&connection, from));
            }
        }
    }

    /// Forwards bytes from one socket to the other until the stream ends.
    fn copy(&self, connection: &Connection, from: usize) {
        let (mut from, mut to) = (&connection.ends[from], &connection.ends[1 - from]);
        let mut chunk = [0; 16 << 10];
        loop {
            let read = from.read(&mut chunk);
            let is_lost = self.must_drop(connection);
            self.state().bytes_read += read.as_ref().unwrap_or(&0);

            let rate = self.state().bytes_per_second;
            if let (Ok(count), Some(rate)) = (&read, rate) {
                let seconds = *count as f64 / f64::from(rate);
                std::thread::sleep(Duration::from_secs_f64(seconds));
            }

            match read {
                Ok(1..) if is_lost => {}
                // During a cut, the close is not forwarded either.
                _ if is_lost => return,
                Ok(0) => return drop(to.shutdown(Shutdown::Write)),
                Ok(count) if to.write_all(&chunk[..count]).is_ok() => {}
                _ => return connection.close(),
            }
        }
    }

    /// Whether the bytes just read must be dropped. Once true, it stays true for this connection.
    fn must_drop(&self, connection: &Connection) -> bool {
        let state = self.state();
        connection.has_lost_bytes.fetch_or(state.cut, Ordering::Relaxed) || state.cut
    }
}

impl Connection {
    fn close(&self) {
        for end in &self.ends {
            // An error means that the socket is already closed.
            drop(end.shutdown(Shutdown::Both));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_drops_bytes_for_good_and_idle_connections_survive_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = TcpProxy::start(listener.local_addr().unwrap());
        let connect = || {
            let near = TcpStream::connect(proxy.address()).unwrap();
            (near, listener.accept().unwrap().0)
        };
        let ((mut busy, mut far_of_busy), (mut idle, mut far_of_idle)) = (connect(), connect());
        let mut received = [0; 6];
        busy.write_all(b"before").unwrap();
        far_of_busy.read_exact(&mut received).unwrap();

        proxy.cut();
        // This is more than the socket buffers hold, so the proxy must really drop the bytes.
        busy.write_all(&vec![b'x'; 50_000_000]).unwrap();
        proxy.heal();

        let mut rest = Vec::new();
        far_of_busy.read_to_end(&mut rest).unwrap();
        assert_eq!(rest, b"", "a stream with a hole");
        idle.write_all(b"so far").unwrap();
        far_of_idle.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"so far");
    }
}
