//! TigerBeetle as a contender: the user's two files, its cluster, and one audited load.
//!
//! Invariant: TigerBeetle runs with its production defaults, apart from the size of its cache.

mod audit;
mod buyers;
mod load;
mod memory;

use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use super::contender::BenchEnv;
use super::disk;
use super::process::{Servers, free_ports, output_of};
use crate::audit::ClientView;
use crate::drive::{LoadPlan, RunLimit};
use crate::error::LoadTestError;
use crate::ids::RunId;
use crate::preload;
use crate::run::{MeasuredLoad, MonitoredServers, measure};
use crate::workload::{PAYMENT_MS, Workload, WorkloadKind};
use audit::StoredTransfers;
use buyers::Buyers;
use load::LoadRecorder;

pub const HOW_TO_NAME: &str = "The tigerbeetle benchmarks need TigerBeetle, so they are skipped. To run them, pass --tigerbeetle and --tigerbeetle-client";

/// The number of replicas.
const REPLICAS: u16 = 3;

/// The ids of the accounts that hold the stock. Each item also uses the next two ids.
const MEASURED_ITEM: u64 = 10;
const PRELOADED_ITEM: u64 = 20;

/// Orders in each request of a preload.
const PRELOAD_BATCH: u32 = 1_000;

/// A replica initializes gigabytes of memory before it listens, which is slow in a virtual machine.
const START_TIMEOUT: Duration = Duration::from_mins(5);

/// The TigerBeetle that the user has named.
#[derive(Debug, Clone)]
pub struct TigerBeetleSetup {
    binary: PathBuf,
    library: PathBuf,
    /// The memory that was available at the start, so that all rounds get the same cache.
    available_bytes: u64,
}

impl TigerBeetleSetup {
    /// Takes the paths of the server and of the C client library.
    ///
    /// # Errors
    /// A path is not a file.
    pub fn new(binary: &Path, library: &Path) -> Result<Self, LoadTestError> {
        // The system would look for a bare file name in its own directories.
        let file = |path: &Path, what: &str| {
            std::path::absolute(path).ok().filter(|path| path.is_file()).ok_or_else(|| {
                let path = path.display();
                LoadTestError::Usage(format!("{path} is not a file: pass the path of {what}"))
            })
        };

        Ok(Self {
            binary: file(binary, "the tigerbeetle binary with --tigerbeetle")?,
            library: file(library, "libtb_client.so with --tigerbeetle-client")?,
            available_bytes: memory::available_bytes(),
        })
    }

    /// Makes one purchase on one replica, so that a wrong file is reported before any measurement.
    /// Returns the version and the settings, for the user.
    pub(super) fn try_out(&self, env: &BenchEnv) -> Result<String, LoadTestError> {
        let mut servers = Servers::new(&env.directory, Arc::clone(&env.stop))?;
        let buyers = Buyers::build(servers.dir(), &self.library, Arc::clone(&env.stop))?;
        buyers.run(&["check"], |_, _| None)?;

        let version = version_of(&self.binary)?;
        let cache = self.cache_option()?;

        let cluster = TigerBeetle {
            addresses: self.start_replicas(&mut servers, 1, &[])?,
            buyers,
            sessions: 1,
        };

        let sale = Sale {
            item: MEASURED_ITEM,
            workload: &Workload::new(WorkloadKind::Purchase, 1),
            callers: 1,
            warm_up: Duration::ZERO,
            limit: RunLimit::Orders(1),
            is_paid: true,
        };
        cluster.sell(&sale, None)?;

        drop(servers);
        disk::sync(&env.directory)?;
        Ok(format!(
            "{version}: {REPLICAS} replicas with {cache} and otherwise the defaults, without --development. \
             Ids are time-based and ascending, and each client session batches its callers' requests"
        ))
    }

    /// Starts a cluster, whose load will use this many client sessions.
    pub(super) fn start(
        &self,
        servers: &mut Servers,
        env: &BenchEnv,
        sessions: usize,
    ) -> Result<TigerBeetle, LoadTestError> {
        Ok(TigerBeetle {
            buyers: Buyers::build(servers.dir(), &self.library, Arc::clone(&env.stop))?,
            addresses: self.start_replicas(servers, REPLICAS, &[self.cache_option()?])?,
            sessions,
        })
    }

    fn cache_option(&self) -> Result<String, LoadTestError> {
        let cache_gib = memory::cache_gib(self.available_bytes, REPLICAS.into())?;
        Ok(format!("--cache-grid={cache_gib}GiB"))
    }

    fn start_replicas(
        &self,
        servers: &mut Servers,
        count: u16,
        options: &[String],
    ) -> Result<Vec<SocketAddr>, LoadTestError> {
        let first_port = free_ports(count);
        let address = |replica| SocketAddr::from(([127, 0, 0, 1], first_port + replica));
        let addresses: Vec<SocketAddr> = (0..count).map(address).collect();
        let directory = servers.dir().to_owned();
        let file = |replica| directory.join(format!("0_{replica}.tigerbeetle"));

        for replica in 0..count {
            output_of(
                Command::new(&self.binary)
                    // TigerBeetle reserves this cluster id for tests and benchmarks.
                    .args(["format", "--cluster=0"])
                    .arg(format!("--replica={replica}"))
                    .arg(format!("--replica-count={count}"))
                    .arg(file(replica)),
            )?;
        }

        for replica in 0..count {
            servers.start(
                Command::new(&self.binary)
                    .arg("start")
                    .arg(format!("--addresses={}", joined(&addresses)))
                    .args(options)
                    .arg(file(replica)),
            )?;
        }

        for address in &addresses {
            servers
                .wait_up_to(START_TIMEOUT, "TigerBeetle", || TcpStream::connect(address).ok())?;
        }
        Ok(addresses)
    }
}

fn version_of(binary: &Path) -> Result<String, LoadTestError> {
    let output = output_of(Command::new(binary).arg("version")).unwrap_or_default();
    if output.starts_with("TigerBeetle version") {
        return Ok(output.trim().to_owned());
    }
    Err(LoadTestError::Usage(format!(
        "`{} version` does not print TigerBeetle's version: pass its binary with --tigerbeetle",
        binary.display()
    )))
}

fn joined(addresses: &[SocketAddr]) -> String {
    let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    addresses.join(",")
}

/// A running TigerBeetle cluster.
#[derive(Debug)]
pub struct TigerBeetle {
    addresses: Vec<SocketAddr>,
    buyers: Buyers,
    sessions: usize,
}

/// The load on one item.
struct Sale<'a> {
    item: u64,
    workload: &'a Workload,
    callers: usize,
    warm_up: Duration,
    limit: RunLimit,
    /// Whether each pending transfer is posted.
    is_paid: bool,
}

impl TigerBeetle {
    /// Stores pending transfers of another item.
    pub fn preload(&self, plan: &LoadPlan, orders: u64) -> Result<(), LoadTestError> {
        let sale = Sale {
            item: PRELOADED_ITEM,
            workload: &Workload { batch: PRELOAD_BATCH, ..Workload::clone(&plan.workload) },
            callers: WorkloadKind::Batch.connections() as usize,
            warm_up: Duration::ZERO,
            limit: RunLimit::Orders(orders),
            is_paid: false,
        };
        preload::check(&self.sell(&sale, None)?.0, orders)
    }

    /// Makes the plan's purchases, and audits them. Each of its connections becomes a caller.
    pub fn drive(
        &self,
        plan: &LoadPlan,
        monitored: MonitoredServers<'_>,
    ) -> Result<MeasuredLoad, LoadTestError> {
        let sale = Sale {
            item: MEASURED_ITEM,
            workload: &plan.workload,
            callers: plan.connections,
            warm_up: plan.warm_up,
            limit: plan.limit,
            is_paid: true,
        };
        let (load, client_cpu_seconds, usage) = self.sell(&sale, Some(monitored))?;

        // The other two replicas would go on, with less work than a cluster of three has.
        if usage.is_none() {
            return Err(LoadTestError::Server(
                "a replica of TigerBeetle exited during the measurement; check the free memory and disk space"
                    .to_owned(),
            ));
        }
        Ok((load, client_cpu_seconds, usage))
    }

    fn sell(
        &self,
        sale: &Sale<'_>,
        monitored: Option<MonitoredServers<'_>>,
    ) -> Result<MeasuredLoad, LoadTestError> {
        /// A limit of orders or microseconds that no run reaches.
        const UNLIMITED: u64 = 1 << 62;

        let (duration_us, orders) = match sale.limit {
            RunLimit::Duration(duration) => {
                ((sale.warm_up + duration).as_micros() as u64, UNLIMITED)
            }
            RunLimit::Orders(orders) => (UNLIMITED, orders),
        };
        let numbers = [
            sale.item,
            sale.workload.quantity.into(),
            self.sessions as u64,
            sale.callers as u64,
            sale.workload.batch.into(),
            PAYMENT_MS / 1_000,
            sale.is_paid.into(),
            duration_us,
            orders,
        ];

        let mut buy = vec!["buy".to_owned(), joined(&self.addresses)];
        buy.extend(numbers.iter().map(u64::to_string));

        let measured = measure(monitored, || {
            let mut recorder = LoadRecorder::new(sale.warm_up, sale.limit);
            self.buyers.run(&buy, |word, numbers| recorder.on_line(word, numbers))?;
            Ok(recorder.finish())
        })?;

        let mut stored = StoredTransfers::default();
        let list = ["list", &joined(&self.addresses), &sale.item.to_string()];
        self.buyers.run(&list, |word, numbers| stored.on_line(word, numbers))?;
        let client =
            ClientView { run: &RunId::now(), workload: sale.workload, ledger: &measured.0.ledger };
        stored.audit(client).require_none()?;
        Ok(measured)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_program_is_not_taken_for_tigerbeetle() {
        let error = version_of(Path::new("echo")).unwrap_err();
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains("`echo version`"), "{error}");
    }
}
