//! The data of a Redis or Valkey contender: its scripts and promotions before a run, and the audit
//! of its orders afterwards.

use std::collections::HashSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::audit::{ClientView, Differences, StoredOrders};
use crate::client::{LoadedScripts, OrderState, RedisScript, command, push_key};
use crate::ids::RunId;
use crate::workload::{OrderItem, Workload};

/// The timeout of a setup command. The audit reads millions of orders with one command.
const REPLY_TIMEOUT: Duration = Duration::from_mins(1);

/// A blocking plaintext connection for setup commands, without pipelining.
pub struct SetupConnection(BufReader<TcpStream>);

impl SetupConnection {
    /// Connects, and authenticates if there is a password.
    pub fn connect(address: SocketAddr, password: Option<&str>) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;

        let mut connection = Self(BufReader::new(stream));
        if let Some(password) = password {
            connection.call(&[b"AUTH", password.as_bytes()])?;
        }
        Ok(connection)
    }

    /// Loads into qiang the published script, which takes the same arguments as `q.lua`.
    pub fn load_published(&mut self) -> io::Result<LoadedScripts> {
        self.load_grab(RedisScript::Full, include_str!("../../../docs/redis/grab.lua"))
    }

    /// Creates the run's promotions and loads the scripts.
    pub fn prepare(
        &mut self,
        script: RedisScript,
        run: RunId,
        workload: &Workload,
    ) -> io::Result<LoadedScripts> {
        let quantity = workload.quantity.to_string();
        let units = quantity.as_bytes();
        for promotion in 0..workload.promotions {
            let key = key(run, promotion, b'S');
            self.call(&[b"HSET", &key, b"o", units, b"b", units, b"c", b"0", b"w", b"0"])?;
        }

        match script {
            RedisScript::Full => self.load_grab(script, include_str!("../../peers/redis/q.lua")),
            RedisScript::Minimal => {
                self.load_grab(script, include_str!("../../peers/redis/q_min.lua"))
            }
            RedisScript::Hold => Ok(LoadedScripts {
                confirm: self.load(include_str!("../../peers/redis/hold_confirm.lua"))?,
                ..self.load_grab(script, include_str!("../../peers/redis/hold.lua"))?
            }),
            RedisScript::HoldBatch => Ok(LoadedScripts {
                confirm: self.load(include_str!("../../peers/redis/hold_batch_confirm.lua"))?,
                ..self.load_grab(script, include_str!("../../peers/redis/hold_batch.lua"))?
            }),
        }
    }

    /// Waits until this many replicas have all earlier writes of this connection.
    pub fn wait_for_replicas(&mut self, replicas: u16) -> io::Result<()> {
        self.call(&[b"WAIT", replicas.to_string().as_bytes(), b"0"]).map(drop)
    }

    /// Reads every stored order and the stock, and compares them with the client's record.
    pub fn audit(
        &mut self,
        script: RedisScript,
        client: ClientView<'_>,
    ) -> io::Result<Differences> {
        let (suffix, prefix) = match script {
            RedisScript::Minimal => (b'S', "r:"),
            _ => (b'R', ""),
        };

        let mut stored = StoredOrders::new(client);
        for promotion in 0..client.workload.promotions {
            let unpaid = if script.has_deadlines() {
                Some(self.members(&key(*client.run, promotion, b'D'))?)
            } else {
                None
            };

            let count = self.call(&[b"HGETALL", &key(*client.run, promotion, suffix)])?;
            for _ in 0..count.parse::<u64>().map_err(io::Error::other)? / 2 {
                let (field, record) = (self.reply()?, self.reply()?);
                let Some(order) = field.strip_prefix(prefix) else {
                    continue;
                };

                let quantity = quantity_in(&record).ok_or_else(|| {
                    io::Error::other(format!("order {order} has the invalid record {record:?}"))
                })?;
                let is_paid = unpaid.as_ref().is_some_and(|unpaid| !unpaid.contains(order));
                let state = if is_paid { OrderState::Confirmed } else { OrderState::Held };
                stored.check_order(order, OrderItem { promotion, quantity }, state);
            }

            let stock = self.call(&[b"HGET", &key(*client.run, promotion, b'S'), b"b"])?;
            stored.check_stock(promotion, stock.parse().map_err(io::Error::other)?);
        }

        Ok(stored.finish())
    }

    /// Sends a command and returns its reply. For an array, it returns the number of elements, and
    /// the caller must read them.
    pub fn call(&mut self, parts: &[&[u8]]) -> io::Result<String> {
        self.0.get_mut().write_all(&command(parts))?;
        self.reply()
    }

    /// The members of a sorted set.
    fn members(&mut self, key: &[u8]) -> io::Result<HashSet<String>> {
        let count = self.call(&[b"ZRANGE", key, b"0", b"-1"])?;
        let count: u64 = count.parse().map_err(io::Error::other)?;
        (0..count).map(|_| self.reply()).collect()
    }

    fn reply(&mut self) -> io::Result<String> {
        let mut line = String::new();
        if self.0.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        match line.trim_end().split_at_checked(1) {
            Some(("+" | ":" | "*", rest)) => Ok(rest.to_owned()),
            Some(("$", length)) => {
                let mut text = vec![0; length.parse().map_err(io::Error::other)?];
                self.0.read_exact(&mut text)?;
                self.0.read_exact(&mut [0; 2])?;
                String::from_utf8(text).map_err(io::Error::other)
            }
            _ => Err(io::Error::other(line.trim_end())),
        }
    }

    fn load(&mut self, text: &str) -> io::Result<String> {
        self.call(&[b"SCRIPT", b"LOAD", text.as_bytes()])
    }

    fn load_grab(&mut self, script: RedisScript, text: &str) -> io::Result<LoadedScripts> {
        Ok(LoadedScripts { script, grab: self.load(text)?, confirm: String::new() })
    }
}

fn key(run: RunId, promotion: u32, suffix: u8) -> Vec<u8> {
    let mut key = Vec::new();
    push_key(run, promotion, suffix, &mut key);
    key
}

/// The quantity in an order record of any script.
fn quantity_in(record: &str) -> Option<u32> {
    record.split('|').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use super::*;
    use crate::compare::peer::PeerProgram;
    use crate::compare::process::Servers;
    use crate::compare::redis::{self, Persistence, RedisSettings};
    use crate::compare::security::ServerSecrets;
    use crate::rng::SeededRng;
    use crate::workload::WorkloadKind;

    const HOLD_KEYS: [&str; 2] = ["4 S P R D", "2 R D"];

    /// `./dev faults` runs these scripts.
    #[test]
    fn the_three_command_scripts_keep_the_rules_of_a_sale() {
        let calls = [
            ("HSET S b 3", "1"),
            ("grab o1 ann 2 2", "1"),
            ("grab o1 ann 2 2", "1"),
            ("grab o1 bob 2 2", "-6"),
            ("grab o2 ann 1 2", "-2"),
            ("grab o3 bob 2 2", "-4"),
            ("grab o3 bob 2 2", "-4"),
            ("HGET S b", "1"),
            ("HLEN P", "1"),
            ("confirm o3", "-9"),
            ("cancel o3", "-9"),
            ("cancel o1", "1"),
            ("cancel o1", "1"),
            ("HGET S b", "3"),
            ("HGET P ann", "0"),
            ("grab o1 ann 2 2", "-7"),
            ("confirm o1", "-7"),
            ("grab o3 bob 2 2", "1"),
            ("confirm o3", "1"),
            ("confirm o3", "1"),
            ("cancel o3", "-10"),
            ("HGET R o3", "c2|bob"),
            ("HGET S b", "1"),
        ];
        let Some(mut server) = TestServer::start(RedisScript::Hold, ["3 S P R", "1 R"]) else {
            return;
        };
        let mut load = |text| server.setup.load(text).unwrap();
        server.scripts.grab = load(include_str!("../../peers/redis/q3.lua"));
        server.scripts.confirm = load(include_str!("../../peers/redis/q3_confirm.lua"));
        let cancel = load(include_str!("../../peers/redis/q3_cancel.lua"));

        for (call, expected) in calls {
            let text = call.replace("cancel", &format!("EVALSHA {cancel} 3 S P R"));
            assert_eq!(server.call(&text), expected, "{call}");
        }
    }

    #[test]
    fn a_hold_keeps_its_deadline_until_it_is_confirmed() {
        let calls = [
            ("HSET S b 3", "1"),
            ("grab o1 ann 2 2 900", "1"),
            ("grab o1 ann 2 2 999", "1"),
            ("ZSCORE D o1", "900"),
            ("grab o1 bob 2 2 900", "-6"),
            ("grab o2 ann 1 2 900", "-2"),
            ("grab o3 bob 2 2 900", "-4"),
            ("HGET S b", "1"),
            ("HLEN P", "1"),
            ("confirm o3", "-9"),
            ("confirm o1", "1"),
            ("confirm o1", "1"),
            ("grab o1 ann 2 2 900", "1"),
            ("ZCARD D", "0"),
            ("HSET R o4 r1|eve", "1"),
            ("confirm o4", "-7"),
        ];
        let Some(mut server) = TestServer::start(RedisScript::Hold, HOLD_KEYS) else {
            return;
        };

        for (call, expected) in calls {
            assert_eq!(server.call(call), expected, "{call}");
        }
    }

    /// Few ids and pins make replays, reused ids and exceeded limits common, also within a batch.
    #[test]
    fn a_batch_script_has_the_results_and_data_of_a_call_for_each_order() {
        let Some(mut single) = TestServer::start(RedisScript::Hold, HOLD_KEYS) else {
            return;
        };
        let mut batched = TestServer::start(RedisScript::HoldBatch, HOLD_KEYS).unwrap();
        let mut seen = BTreeSet::new();
        for seed in 0..20 {
            let mut rng = SeededRng::new(seed, 0);
            for server in [&mut single, &mut batched] {
                server.call("DEL S P R D");
                server.call("HSET S b 14");
                server.call("HSET R o0 r1|p0");
            }
            for deadline in 900..906 {
                let size = rng.below(8) + 1;
                let mut column = |prefix: &str, from: u64, values: u64| -> Vec<String> {
                    (0..size).map(|_| format!("{prefix}{}", from + rng.below(values))).collect()
                };
                let (ids, pins, units) = (column("o", 0, 16), column("p", 0, 3), column("", 1, 2));
                let mut expected: Vec<String> = (0..ids.len())
                    .map(|at| format!("grab {} {} {} 5 {deadline}", ids[at], pins[at], units[at]))
                    .map(|call| single.call(&call))
                    .collect();
                let arguments = [ids, pins, units].concat().join(" ");
                let mut results = batched.list(&format!("grab 5 {deadline} {arguments}"));
                let paid = column("o", 0, 16);
                expected.extend(paid.iter().map(|id| single.call(&format!("confirm {id}"))));
                results.extend(batched.list(&format!("confirm {}", paid.join(" "))));
                assert_eq!(results, expected, "seed {seed}: {arguments}; paid {paid:?}");
                assert_eq!(batched.data(), single.data(), "seed {seed}: {arguments}");
                seen.extend(results);
            }
        }
        assert_eq!(Vec::from_iter(seen), ["-2", "-4", "-6", "-7", "-9", "1"]);
    }

    /// A Redis in which `grab` and `confirm` stand for calls of the scripts.
    struct TestServer {
        setup: SetupConnection,
        scripts: LoadedScripts,
        /// The keys of a grab and of a confirm.
        keys: [&'static str; 2],
        _servers: Servers,
    }

    impl TestServer {
        /// Returns `None` if the test is skipped.
        fn start(script: RedisScript, keys: [&'static str; 2]) -> Option<Self> {
            if PeerProgram::Redis.version().is_none() {
                qiang_testkit::skip_missing("redis-server");
                return None;
            }
            let mut servers = Servers::new(&std::env::temp_dir(), Arc::default()).unwrap();
            let settings = RedisSettings {
                program: PeerProgram::Redis,
                script,
                persistence: Persistence::Memory,
                replicas: 0,
                has_two_sites: false,
                rewrites_log: true,
            };
            let ports = redis::start(&mut servers, settings, &ServerSecrets::default()).unwrap();
            let mut setup = SetupConnection::connect(ports.setup, None).unwrap();
            let workload = Workload::new(WorkloadKind::Hot, 1);
            let scripts = setup.prepare(settings.script, RunId::now(), &workload).unwrap();
            Some(Self { setup, scripts, keys, _servers: servers })
        }

        fn call(&mut self, call: &str) -> String {
            let (scripts, keys) = (&self.scripts, self.keys);
            let text = call
                .replace("grab", &format!("EVALSHA {} {}", scripts.grab, keys[0]))
                .replace("confirm", &format!("EVALSHA {} {}", scripts.confirm, keys[1]));
            let parts: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
            self.setup.call(&parts).unwrap()
        }

        /// Sends a call whose reply is an array.
        fn list(&mut self, call: &str) -> Vec<String> {
            let count: usize = self.call(call).parse().unwrap();
            (0..count).map(|_| self.setup.reply().unwrap()).collect()
        }

        /// The stock, the pins, the records and the deadlines, each as a set of pairs.
        fn data(&mut self) -> [BTreeSet<Vec<String>>; 4] {
            ["HGETALL S", "HGETALL P", "HGETALL R", "ZRANGE D 0 -1 WITHSCORES"]
                .map(|call| self.list(call).chunks(2).map(<[String]>::to_vec).collect())
        }
    }
}
