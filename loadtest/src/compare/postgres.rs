//! PostgreSQL as a contender: its start, its tables before a run, and the audit of its orders.
//!
//! Invariant: every grab is synced to disk before its response, as in qiang.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Signal, getuid};

use super::peer::postgres_command;
use super::process::{Servers, free_ports, output_of};
use crate::audit::{ClientView, Differences, StoredOrders};
use crate::client::{Endpoint, OrderState, PostgresCodec, ResponseCode};
use crate::drive::{LoadPlan, RunLimit, drive};
use crate::error::LoadTestError;
use crate::ids::RunId;
use crate::progress::RunProgress;
use crate::run::{MeasuredLoad, MonitoredServers, measure};
use crate::workload::{OrderItem, Workload};

/// The numbers of connections that are tried before a measurement.
pub const CONNECTIONS: [usize; 7] = [1, 2, 4, 8, 16, 32, 64];

/// The server refuses to run as root, so it then runs as this user and group.
const NOBODY: u32 = 65534;

/// The tables fit in the cache, and no checkpoint interrupts a measurement.
const SETTINGS: [&str; 6] = [
    "listen_addresses=127.0.0.1",
    "unix_socket_directories=",
    "fsync=on",
    "synchronous_commit=on",
    "shared_buffers=512MB",
    "max_wal_size=8GB",
];

/// The stock of a timed run, for each second and core. It is more than PostgreSQL sells. Unlimited
/// stock is impossible, because each unit may need a row.
const UNITS_PER_CORE_SECOND: f64 = 30_000.0;

/// A server process adds its CPU time to its parent's only when it exits.
const WAIT_FOR_DISCONNECTS: &str = "DO $$ BEGIN
    WHILE (SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend') > 1 LOOP
        PERFORM pg_sleep(0.01), pg_stat_clear_snapshot();
    END LOOP;
END $$";

/// How the database reserves a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SqlDesign {
    /// One row per unit, taken with `SKIP LOCKED`.
    SkipLocked,
    /// One counter per promotion, decremented by a conditional `UPDATE`.
    Update,
}

/// A running PostgreSQL server.
#[derive(Debug, Clone, Copy)]
pub struct Postgres {
    design: SqlDesign,
    pub address: SocketAddr,
}

impl Postgres {
    /// Starts a server and creates the tables.
    pub fn start(servers: &mut Servers, design: SqlDesign) -> Result<Self, LoadTestError> {
        let data = servers.directory("postgres")?;
        if getuid().is_root() {
            std::os::unix::fs::chown(&data, Some(NOBODY), Some(NOBODY)).map_err(|error| {
                let data = data.display();
                LoadTestError::Server(format!("cannot change the owner of {data}: {error}"))
            })?;
        }

        let unprivileged = |program| {
            let mut command: Command = postgres_command(program);
            if getuid().is_root() {
                command.uid(NOBODY).gid(NOBODY);
            }
            command.current_dir(&data).args(["-D", "."]);
            command
        };
        let options = ["--username=postgres", "--auth=trust", "--no-locale", "--no-sync"];
        output_of(unprivileged("initdb").args(options))?;

        let address = SocketAddr::from(([127, 0, 0, 1], free_ports(1)));
        let mut command = unprivileged("postgres");
        command.args(["-p", &address.port().to_string()]);
        command.args(SETTINGS.into_iter().flat_map(|setting| ["-c", setting]));

        // After `SIGKILL`, the server's shared memory would stay allocated.
        servers.stop_with(Signal::QUIT);
        servers.start(&mut command)?;

        let server = Self { design, address };
        servers.wait("PostgreSQL", || server.query(&["SELECT 1"]).ok())?;
        server.query(&[include_str!("../../peers/postgres/schema.sql")])?;
        Ok(server)
    }

    /// Stores orders of other promotions.
    pub fn preload(self, orders: u64) -> Result<(), LoadTestError> {
        let insert = format!(
            "INSERT INTO orders SELECT 'preload-' || n, 'b' || n, 'preload-p' || n % 1000
             FROM generate_series(1, {orders}) AS n"
        );
        self.query(&[&insert, "VACUUM ANALYZE orders"]).map(drop)
    }

    /// Sends the plan's grabs to one new promotion, and audits them.
    pub fn drive(
        self,
        plan: &LoadPlan,
        monitored: MonitoredServers<'_>,
    ) -> Result<MeasuredLoad, LoadTestError> {
        let run = RunId::now();
        let workload =
            &Arc::new(Workload { quantity: units_for(plan), ..Workload::clone(&plan.workload) });
        let id = run.promotion(0);
        let units = workload.quantity;

        let (statement, create, remaining) = match self.design {
            SqlDesign::SkipLocked => (
                include_str!("../../peers/postgres/skip_locked.sql"),
                format!("INSERT INTO units SELECT '{id}', generate_series(1, {units})"),
                "SELECT count(*) FROM units",
            ),
            SqlDesign::Update => (
                include_str!("../../peers/postgres/update.sql"),
                format!("INSERT INTO stock VALUES ('{id}', {units})"),
                "SELECT remaining FROM stock",
            ),
        };

        self.query(&[
            "TRUNCATE units, stock",
            &create,
            "VACUUM ANALYZE units, stock",
            "CHECKPOINT",
        ])?;

        let codec = |_: &Endpoint| PostgresCodec::new(run, Arc::clone(workload), statement);
        let measured = measure(Some(monitored), || {
            let load = drive(plan, &codec, &mut RunProgress::hidden(plan.limit))?;
            self.query(&[WAIT_FOR_DISCONNECTS])?;
            Ok(load)
        })?;
        if measured.0.record.responses().of(ResponseCode::SOLD_OUT) > 0 {
            return Err(LoadTestError::Server(format!(
                "PostgreSQL sold all {units} units before the measurement ended; use --count"
            )));
        }

        let client = ClientView { run: &run, workload, ledger: &measured.0.ledger };
        self.audit(client, remaining)?.require_none()?;
        Ok(measured)
    }

    /// Compares the stored orders and the result of the query `remaining` with the client's record.
    fn audit(self, client: ClientView<'_>, remaining: &str) -> Result<Differences, LoadTestError> {
        let mut stored = StoredOrders::new(client);

        let id = client.run.promotion(0);
        let orders = format!("SELECT order_id FROM orders WHERE promotion_id = '{id}'");
        for order in self.query(&[&orders])?.lines() {
            let item = OrderItem { promotion: 0, quantity: 1 };
            stored.check_order(order, item, OrderState::Held);
        }

        let remaining = self.query(&[remaining])?;
        let remaining = remaining.trim().parse().map_err(|_| {
            LoadTestError::Server(format!("PostgreSQL reports {remaining:?} remaining units"))
        })?;
        stored.check_stock(0, remaining);

        Ok(stored.finish())
    }

    /// Runs statements in `psql`, and returns their rows, one per line.
    fn query(self, statements: &[&str]) -> Result<String, LoadTestError> {
        let mut command = postgres_command("psql");
        command
            .args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only"])
            .arg("--set=ON_ERROR_STOP=1")
            .arg(format!("postgresql://postgres@{}/postgres", self.address))
            .args(statements.iter().flat_map(|statement| ["-c", statement]));
        output_of(&mut command)
    }
}

/// A stock that outlasts the run.
fn units_for(plan: &LoadPlan) -> u32 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let timed = |duration: Duration| {
        (plan.warm_up + duration).mul_f64(UNITS_PER_CORE_SECOND * cores as f64).as_secs()
    };

    let units = match plan.limit {
        RunLimit::Duration(duration) => timed(duration),
        RunLimit::Orders(orders) => 2 * orders,
    };
    u32::try_from(units).unwrap_or(u32::MAX)
}
