//! A virtual network that can drop packets between any two hosts, in each direction separately.
//!
//! A host is a Linux network namespace with one interface. All hosts connect to a bridge in a
//! namespace of its own, so the machine's network is untouched. To drop packets, the sender gets a
//! wrong MAC address for the receiver. As with a cut cable, there is no error and connections stay
//! open.
//!
//! Invariant: all namespaces are deleted on drop. This needs root and the `ip` command.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::disturbances::Disturbances;

/// Where `ip` stores named namespaces.
const NAMESPACES: &str = "/run/netns";

/// A MAC address that no host has.
const UNUSED_MAC: &str = "02:00:00:00:00:01";

const LOCK: &str = "the lock is not poisoned";

/// A set of hosts, initially all connected.
#[derive(Debug)]
pub struct Network {
    /// The name of the bridge's namespace, and the prefix of the hosts' namespaces.
    name: String,
    hosts: BTreeMap<u64, Host>,
    /// The (sender, receiver) pairs whose packets are dropped.
    dropped: Mutex<Vec<(u64, u64)>>,
    disturbances: Disturbances,
}

/// One host.
#[derive(Debug, Clone)]
pub struct Host {
    namespace: String,
    address: Ipv4Addr,
}

impl Network {
    /// Creates a network without hosts, or returns the reason why that is not possible.
    pub fn create() -> Result<Self, String> {
        static NEXT_NUMBER: AtomicU32 = AtomicU32::new(0);
        if !rustix::process::getuid().is_root() {
            return Err("network namespaces need root".to_owned());
        }
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        let name = format!("qiang-{}-{number}", std::process::id());
        ip(&["netns", "add", &name])?;
        let network = Self {
            name,
            hosts: BTreeMap::new(),
            dropped: Mutex::default(),
            disturbances: Disturbances::of_this_test(),
        };
        let name = &network.name;
        ip(&["-n", name, "link", "add", "bridge", "type", "bridge"])?;
        ip(&["-n", name, "link", "set", "bridge", "up"])?;
        Ok(network)
    }

    /// Adds a host. `number` must be from 1 to 250.
    pub fn host(&mut self, number: u64) -> Result<Host, String> {
        let last = u8::try_from(number).expect("few hosts");
        let host = Host {
            namespace: format!("{}-{number}", self.name),
            address: Ipv4Addr::new(10, 0, 0, last),
        };
        let (hub, own) = (self.name.as_str(), host.namespace.as_str());
        let (plug, address) = (format!("plug{number}"), format!("{}/24", host.address));
        ip(&["netns", "add", own])?;
        self.hosts.insert(number, host.clone());
        let cable = ["type", "veth", "peer", "name", "cable", "netns", own];
        ip(&[&["-n", hub, "link", "add", &plug], &cable[..]].concat())?;
        ip(&["-n", hub, "link", "set", &plug, "master", "bridge", "up"])?;
        ip(&["-n", own, "addr", "add", &address, "dev", "cable"])?;
        ip(&["-n", own, "link", "set", "cable", "up"])?;
        ip(&["-n", own, "link", "set", "lo", "up"])?;
        Ok(host)
    }

    /// Drops all packets to and from this host.
    #[track_caller]
    pub fn isolate(&self, number: u64) {
        self.drop_outgoing(number);
        self.drop_incoming(number);
    }

    /// Drops all packets that this host sends.
    #[track_caller]
    pub fn drop_outgoing(&self, number: u64) {
        for other in self.hosts.keys().filter(|other| **other != number) {
            self.drop_packets(number, *other);
        }
    }

    /// Drops all packets that are sent to this host.
    #[track_caller]
    pub fn drop_incoming(&self, number: u64) {
        for other in self.hosts.keys().filter(|other| **other != number) {
            self.drop_packets(*other, number);
        }
    }

    /// Drops all packets between these two hosts.
    #[track_caller]
    pub fn disconnect(&self, one: u64, other: u64) {
        self.drop_packets(one, other);
        self.drop_packets(other, one);
    }

    #[track_caller]
    fn drop_packets(&self, from: u64, to: u64) {
        self.disturbances.on_fault();
        let (namespace, address) = self.route(from, to);
        let wrong = ["lladdr", UNUSED_MAC, "dev", "cable", "nud", "permanent"];
        ip(&[&["-n", namespace, "neigh", "replace", &address], &wrong[..]].concat())
            .expect("the neighbour entry is replaced");
        self.dropped.lock().expect(LOCK).push((from, to));
    }

    /// Restores all connectivity.
    #[track_caller]
    pub fn heal(&self) {
        for (from, to) in self.dropped.lock().expect(LOCK).drain(..) {
            let (namespace, address) = self.route(from, to);
            ip(&["-n", namespace, "neigh", "del", &address, "dev", "cable"])
                .expect("the neighbour entry is deleted");
        }
    }

    #[track_caller]
    fn route(&self, from: u64, to: u64) -> (&str, String) {
        let address = self.hosts[&to].address.to_string();
        (&self.hosts[&from].namespace, address)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let hosts = self.hosts.values().map(|host| &host.namespace);
        for namespace in hosts.chain([&self.name]) {
            if let Err(why) = ip(&["netns", "del", namespace]) {
                eprintln!("network namespace {namespace} is left over: {why}");
            }
        }
    }
}

impl Host {
    /// The host's address on the virtual network.
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }

    /// A command that runs `program` on this host. `ip` execs it, so the child's pid is the
    /// program's.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace]).arg(program);
        command
    }

    /// Connects to `target` from inside this host.
    pub fn connect(&self, target: SocketAddr) -> io::Result<TcpStream> {
        self.open(move || TcpStream::connect(target))
    }

    /// Like [`Self::connect`], with a timeout.
    pub fn connect_within(&self, target: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
        self.open(move || TcpStream::connect_timeout(&target, timeout))
    }

    fn open(
        &self,
        connect: impl FnOnce() -> io::Result<TcpStream> + Send + 'static,
    ) -> io::Result<TcpStream> {
        let namespace = File::open(Path::new(NAMESPACES).join(&self.namespace))?;
        // A thread stays in the namespace that it enters, so use a temporary thread.
        let there = std::thread::spawn(move || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            connect()
        });
        there.join().expect("connecting does not panic")
    }
}

fn ip(arguments: &[&str]) -> Result<(), String> {
    let output = Command::new("ip")
        .args(arguments)
        .output()
        .map_err(|error| format!("ip cannot be run: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let why = String::from_utf8_lossy(&output.stderr);
    Err(format!("ip {}: {}", arguments.join(" "), why.trim()))
}
