//! Valkey with a server and a Sentinel in each zone: the "basic setup with three boxes" of
//! <https://valkey.io/topics/sentinel>.
//!
//! Invariant: the report prints every setting that differs from Valkey's defaults.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use qiang_tests::Host;
use serde_json::Value;

use super::resp::{Resp, field};
use super::valkey_client::{
    Acknowledge, NAME, SENTINEL_PORT, SERVER_PORT, ValkeyClient, ask_for_primary, describe_client,
};
use super::{Client, RESPONSE_TIMEOUT, System, output_of, quoted, require};
use crate::machines::{Machines, Role};

const PROGRAM: &str = "valkey-server";

/// By default, a full synchronization waits 5 s for more replicas, which would lengthen the pauses.
const SERVER: &str = "\
protected-mode no
appendonly yes
repl-diskless-sync-delay 0
";

const ASYNCHRONOUS: &str = "\
appendfsync everysec
";

/// The values of `min-replicas-*` are those of the Sentinel documentation.
const SYNCHRONOUS: &str = "\
appendfsync always
min-replicas-to-write 1
min-replicas-max-lag 10
";

/// The default is 30 s. A Sentinel reconnects only once a second, on a timer of up to 100 ms, even
/// if the primary has changed. A timeout of 1 s can expire first, and depose a healthy new primary.
const DOWN_AFTER_MS: u64 = 1200;

/// After a split vote, Sentinel waits twice this long. The default is three minutes.
const FAILOVER_TIMEOUT_MS: u64 = 2000;

pub struct Valkey {
    hosts: Vec<Host>,
    acknowledge: Acknowledge,
    settings: String,
}

impl Valkey {
    pub fn version() -> Result<String, String> {
        output_of(Command::new(PROGRAM).arg("--version")).map_err(|why| {
            format!(
                "{why}. Add {PROGRAM} 7.2 or newer to PATH (conda-forge has it), or pass \
                 --systems qiang"
            )
        })
    }

    /// `further` has lines for each server's settings, which override the others.
    pub fn set_up(
        machines: &mut Machines,
        acknowledge: Acknowledge,
        further: &[String],
    ) -> Result<Self, String> {
        let version = Self::version()?;
        let durability = match acknowledge {
            Acknowledge::AtOnce => ASYNCHRONOUS,
            _ => SYNCHRONOUS,
        };
        let server = format!("{SERVER}{durability}{}\n", further.join("\n"));
        let hosts = machines.hosts.clone();
        let primary = format!("{} {SERVER_PORT}", hosts[0].address());
        let replica = format!("{server}replicaof {primary}\n");
        let sentinel = format!(
            "sentinel monitor {NAME} {primary} 2\n\
             sentinel down-after-milliseconds {NAME} {DOWN_AFTER_MS}\n\
             sentinel failover-timeout {NAME} {FAILOVER_TIMEOUT_MS}\n"
        );
        for (number, host) in hosts.iter().enumerate() {
            let home = machines.folder.join(host.address().to_string());
            fs::create_dir(&home).expect("the folder is writable");
            // Sentinel stores each process's current role in these files, so restarts keep it.
            let command = |file: &str, settings: &str| {
                fs::write(home.join(file), settings).expect("the folder is writable");
                let mut command = host.command(Path::new(PROGRAM));
                command.arg(home.join(file)).current_dir(&home);
                command
            };
            let settings = if number == 0 { &server } else { &replica };
            machines.add(number, Role::Server, command("valkey.conf", settings));
            let mut watcher = command("sentinel.conf", &sentinel);
            watcher.arg("--sentinel");
            machines.add(number, Role::Sentinel { server_port: SERVER_PORT }, watcher);
        }
        let settings = format!(
            "{version}\n\nEach of three zones has a server and a Sentinel, which starts once the \
             servers listen.\nThe first primary lacks the line `replicaof`.\n\n{}\n\n{}\n\n{}",
            quoted(&replica),
            quoted(&sentinel),
            describe_client(acknowledge)
        );
        Ok(Self { hosts, acknowledge, settings })
    }

    fn connect(&self, host: usize, port: u16) -> io::Result<Resp> {
        let host = &self.hosts[host];
        let address = SocketAddr::from((host.address(), port));
        Resp::connect(host, address, RESPONSE_TIMEOUT)
    }

    /// Succeeds if this host's Sentinel could start a failover at once.
    fn check_sentinel(&self, host: usize) -> io::Result<()> {
        let mut sentinel = self.connect(host, SENTINEL_PORT)?;
        let info = sentinel.call(&["INFO", "sentinel"])?.to_string();
        require(info.contains("sentinel_tilt:0"), info)?;
        let primary = sentinel.call(&["SENTINEL", "master", NAME])?;
        require(field(&primary, "flags") == "master", primary)?;
        // `master_down` is a peer's last opinion, which stays until it is asked again.
        let healthy_flags = ["slave", "sentinel", "sentinel,master_down"].map(Value::from);
        for list in ["replicas", "sentinels"] {
            let peers = sentinel.call(&["SENTINEL", list, NAME])?;
            let all = peers.as_array().into_iter().flatten();
            let healthy = all.filter(|peer| healthy_flags.contains(field(peer, "flags")));
            require(healthy.count() == self.hosts.len() - 1, &peers)?;
        }
        Ok(())
    }
}

impl System for Valkey {
    fn settings(&self) -> String {
        self.settings.clone()
    }

    fn check_health(&self) -> io::Result<()> {
        let primary = self.leader(0)?;
        let address = self.hosts[primary].address().to_string();
        for host in 0..self.hosts.len() {
            require(self.leader(host)? == primary, "the Sentinels disagree")?;
            self.check_sentinel(host)?;
            let role = self.connect(host, SERVER_PORT)?.call(&["ROLE"])?;
            let has_its_role = if host == primary {
                role[0] == "master"
            } else {
                role[1] == address && role[3] == "connected"
            };
            require(has_its_role, role)?;
        }
        Ok(())
    }

    fn leader(&self, host: usize) -> io::Result<usize> {
        let primary = ask_for_primary(&mut self.connect(host, SENTINEL_PORT)?)?;
        let mut hosts = self.hosts.iter();
        let number = hosts.position(|host| host.address() == primary.ip());
        Ok(number.expect("the primary is one of the hosts"))
    }

    fn client(&self, host: usize) -> Box<dyn Client> {
        Box::new(ValkeyClient::new(&self.hosts, host, self.acknowledge))
    }
}
