//! Runs real MariaDB, MySQL and PostgreSQL servers, each with its own port and folder.
//!
//! Invariant: a server never outlives the test that started it.

use crate::{SmallDisk, TestCa, binary, free_port, run, skip_missing, wait_until};
use rustix::process::{Pid, Signal, getuid, kill_process};
use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::Seek;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tempfile::TempDir;

/// Long enough for a start on a loaded machine, also after a kill.
const START_WITHIN: Duration = Duration::from_mins(1);

/// The user id for the servers when the tests run as root. These servers refuse to run as root.
const NOBODY: u32 = 65534;

/// The password that `qiang sink` uses for the database.
pub const PASSWORD: &str = "quite secret";

/// Debian's folders for server binaries, which may not be in `PATH`.
const FOLDERS: [&str; 2] = ["/usr/sbin", "/usr/lib/postgresql/*/bin"];

/// A packed data directory of each product. Unpacking one takes far less time than installing it.
static TEMPLATES: Mutex<BTreeMap<DatabaseKind, File>> = Mutex::new(BTreeMap::new());

/// A database product.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DatabaseKind {
    /// MariaDB.
    MariaDb,
    /// MySQL.
    MySql,
    /// PostgreSQL.
    Postgres,
}

/// A running server with an empty database `shop`, owned by the user `shop`. TLS is optional.
#[derive(Debug)]
pub struct Database {
    kind: DatabaseKind,
    home: TempDir,
    /// The data directory.
    data: PathBuf,
    authority: TestCa,
    port: u16,
    /// Further arguments of the server.
    flags: Vec<String>,
    child: Option<Child>,
}

/// A running connection pooler.
#[derive(Debug)]
pub struct Pooler {
    /// The address at which it accepts connections.
    pub address: SocketAddr,
    child: Child,
}

impl Drop for Pooler {
    fn drop(&mut self) {
        self.child.kill().expect("the signal is delivered");
        self.child.wait().expect("a killed process ends");
    }
}

/// Finds a program in `PATH` or `FOLDERS`.
fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
    for folder in FOLDERS {
        match folder.split_once("/*") {
            None => folders.push(folder.into()),
            Some((parent, below)) => {
                let versions = fs::read_dir(parent).into_iter().flatten().flatten();
                folders.extend(versions.map(|version| version.path().join(&below[1..])));
            }
        }
    }
    let mut found = folders.into_iter().map(|folder| folder.join(program));
    found.find(|path| path.is_file())
}

/// A command that does not run as root.
fn unprivileged(program: &Path) -> Command {
    let mut command = Command::new(program);
    if getuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command.stdin(Stdio::null()).env("LC_ALL", "C");
    command
}

/// Makes the server's user the owner of a file or folder.
fn chown_to_server(path: &Path) {
    if getuid().is_root() {
        chown(path, Some(NOBODY), Some(NOBODY)).expect("root can change a file's owner");
    }
}

/// Finds a MySQL program. MariaDB uses some of the same names, so this looks next to `ibd2sdi`,
/// which only MySQL has.
fn find_mysql(program: &str) -> Option<PathBuf> {
    find("ibd2sdi").map(|its| its.with_file_name(program))
}

/// Finds `psql`, preferably next to the server. Debian's `psql` in `PATH` is a Perl script, which
/// takes eight times as long to start.
fn find_psql() -> Option<PathBuf> {
    let beside = find("initdb")?.canonicalize().ok()?.with_file_name("psql");
    beside.is_file().then_some(beside).or_else(|| find("psql"))
}

/// The arguments that MySQL and MariaDB need both to install and to run.
fn mysql_flags(kind: DatabaseKind, data: &Path, home: &Path) -> [String; 4] {
    // The default redo log has 100 MB, which take longer to write than most tests run.
    let redo_log = match kind {
        DatabaseKind::MySql => "--loose-innodb-redo-log-capacity=16M",
        _ => "--innodb-log-file-size=16M",
    };
    [
        "--no-defaults".to_owned(),
        format!("--datadir={}", data.display()),
        // On startup, a server deletes all temporary tables in this folder, including those of
        // other servers, and MariaDB crashes if it loses one.
        format!("--tmpdir={}", home.display()),
        redo_log.to_owned(),
    ]
}

/// Installs a data directory, and packs it into a file that is deleted when the tests end.
fn template(kind: DatabaseKind) -> File {
    let home = TempDir::with_prefix("qiang-database-").expect("a temporary directory");
    chown_to_server(home.path());
    let data = home.path().join("data");

    let (program, flags) = match kind {
        DatabaseKind::MySql => (find_mysql("mysqld"), "--initialize-insecure"),
        DatabaseKind::MariaDb => {
            (find("mariadb-install-db"), "--skip-test-db --auth-root-authentication-method=normal")
        }
        DatabaseKind::Postgres => (
            find("initdb"),
            "--no-sync --encoding=UTF8 --no-locale --username=root --auth-local=trust \
             --auth-host=scram-sha-256",
        ),
    };
    let mut install = unprivileged(&program.expect("it comes with the server"));
    match kind {
        DatabaseKind::Postgres => install.arg("-D").arg(&data),
        _ => install.args(mysql_flags(kind, &data, home.path())),
    };
    run(install.args(flags.split(' ')).current_dir(home.path())).ok();

    let archive = home.path().join("data.tar");
    let mut tar = Command::new("tar");
    run(tar.arg("-cf").arg(&archive).arg("-C").arg(data).arg(".")).ok();
    File::open(archive).expect("tar has written it")
}

impl Database {
    /// Starts a server. If it is not installed, marks the test as skipped and returns `None`.
    #[track_caller]
    pub fn start(kind: DatabaseKind) -> Option<Self> {
        Self::start_with(kind, &[])
    }

    /// Like [`Self::start`], with further arguments for the server.
    #[track_caller]
    pub fn start_with(kind: DatabaseKind, flags: &[&str]) -> Option<Self> {
        let home = TempDir::with_prefix("qiang-database-").expect("a temporary directory");
        let data = home.path().join("data");
        Self::start_in(kind, home, data, flags)
    }

    /// Like [`Self::start`], with the data directory on `disk`.
    #[track_caller]
    pub fn start_on(kind: DatabaseKind, disk: &SmallDisk) -> Option<Self> {
        let home = TempDir::with_prefix("qiang-database-").expect("a temporary directory");
        chown_to_server(disk.path());
        Self::start_in(kind, home, disk.path().join("data"), &[])
    }

    #[track_caller]
    fn start_in(kind: DatabaseKind, home: TempDir, data: PathBuf, flags: &[&str]) -> Option<Self> {
        let (server, package) = match kind {
            DatabaseKind::MariaDb => (find("mariadbd"), "mariadb-server"),
            DatabaseKind::MySql => (find_mysql("mysqld"), "mysql-server"),
            DatabaseKind::Postgres => (find("initdb"), "postgresql"),
        };
        if server.is_none() {
            skip_missing(package);
            return None;
        }

        chown_to_server(home.path());
        let authority = TestCa::new();
        for name in ["node.pem", "node.key"] {
            let (from, to) = (authority.file(name), home.path().join(name));
            fs::copy(from, &to).expect("the file is copied");
            fs::set_permissions(&to, Permissions::from_mode(0o600))
                .expect("the test's own file is writable");
            chown_to_server(&to);
        }

        let mut database = Database {
            kind,
            home,
            data,
            authority,
            port: free_port(),
            flags: flags.iter().map(ToString::to_string).collect(),
            child: None,
        };
        database.install();
        database.launch();

        let setup = match kind {
            DatabaseKind::MariaDb | DatabaseKind::MySql => format!(
                "CREATE DATABASE shop; CREATE USER shop IDENTIFIED BY '{PASSWORD}'; GRANT ALL ON shop.* TO shop"
            ),
            DatabaseKind::Postgres => format!("CREATE USER shop PASSWORD '{PASSWORD}'"),
        };
        database.query_as_root("", &setup);
        if kind == DatabaseKind::Postgres {
            database.query_as_root("", "CREATE DATABASE shop OWNER shop");
        }
        Some(database)
    }

    fn socket(&self) -> PathBuf {
        self.home.path().join("socket")
    }

    /// Unpacks a new data directory.
    fn install(&self) {
        fs::create_dir(&self.data).expect("a folder");
        {
            let mut templates = TEMPLATES.lock().unwrap_or_else(PoisonError::into_inner);
            let archive = templates.entry(self.kind);
            let archive = archive.or_insert_with(|| template(self.kind));
            archive.rewind().expect("a temporary file can be rewound");
            let mut tar = Command::new("tar");
            tar.args(["-xpf", "-", "-C"]).arg(&self.data);
            let status = tar.stdin(archive.try_clone().expect("a second handle")).status();
            assert!(status.expect("tar is installed").success());
        }
        if self.kind == DatabaseKind::Postgres {
            // Keep the WAL off the data disk. PostgreSQL exits if its WAL runs out of space.
            let (inside, outside) = (self.data.join("pg_wal"), self.home.path().join("wal"));
            run(Command::new("mv").arg(&inside).arg(&outside)).ok();
            symlink(outside, inside).expect("a link");
        }
    }

    fn launch(&mut self) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.home.path().join("log"))
            .expect("a log");
        let (port, data, socket) = (self.port.to_string(), &self.data, self.socket());
        let file = |name| self.home.path().join(name).display().to_string();
        let (certificate, key) = (file("node.pem"), file("node.key"));

        let mut server = match self.kind {
            DatabaseKind::MariaDb | DatabaseKind::MySql => {
                let program = match self.kind {
                    DatabaseKind::MySql => find_mysql("mysqld"),
                    _ => find("mariadbd"),
                };
                let mut server = unprivileged(&program.expect("found before"));
                server.args(mysql_flags(self.kind, data, self.home.path()));
                server.arg("--socket").arg(socket).args(["--port", &port]);
                // The tests kill only the process, so a write survives without an fsync.
                server.args(["--innodb-flush-log-at-trx-commit=2", "--sync-binlog=0"]);
                server.args(["--bind-address=127.0.0.1", "--skip-name-resolve"]);
                server.args(["--ssl-cert", &certificate, "--ssl-key", &key]);
                if self.kind == DatabaseKind::MySql {
                    server.args(["--mysqlx=OFF", "--performance-schema=OFF"]);
                }
                server
            }
            DatabaseKind::Postgres => {
                let mut server = unprivileged(&find("postgres").expect("it comes with initdb"));
                server.arg("-D").arg(data).args(["-p", &port, "-h", "127.0.0.1"]);
                server.arg("-k").arg(self.home.path()).args(["-c", "fsync=off"]);
                let (certificate, key) =
                    (format!("ssl_cert_file={certificate}"), format!("ssl_key_file={key}"));
                server.args(["-c", "ssl=on", "-c", &certificate, "-c", &key]);
                server
            }
        };

        server.args(&self.flags).stdout(log.try_clone().expect("a second handle")).stderr(log);
        // Use a new process group, so that `kill` also reaches the server's children.
        server.process_group(0);
        self.child = Some(server.spawn().expect("the server starts"));

        wait_until(START_WITHIN, "the database accepts queries", || {
            // PostgreSQL refuses to start while a child of the killed server is still running.
            let child = self.child.as_mut().expect("it was started");
            if let Ok(Some(status)) = child.try_wait() {
                *child = server.spawn().expect("the server starts");
                return Err(format!("the server exited: {status}"));
            }
            self.try_query_as_root("", "SELECT 1").map(drop)
        });
    }

    /// Sends SIGKILL to the server and all its child processes.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let group = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
            let group = group.expect("a process has a number");
            rustix::process::kill_process_group(group, Signal::KILL)
                .expect("the signal is delivered");
            child.wait().expect("a killed process ends");
        }
    }

    /// Starts the server again after it was killed.
    #[track_caller]
    pub fn restart(&mut self) {
        assert!(self.child.is_none(), "it is still running");
        self.launch();
    }

    /// Pauses the server with SIGSTOP, or resumes it.
    pub fn pause(&self, is_paused: bool) {
        let pid = self.child.as_ref().map_or(0, Child::id);
        let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
        let signal = if is_paused { Signal::STOP } else { Signal::CONT };
        kill_process(pid.expect("the server runs"), signal).expect("the signal is delivered");
    }

    /// The database URL for `qiang sink`.
    pub fn url(&self) -> String {
        let scheme = match self.kind {
            DatabaseKind::MariaDb | DatabaseKind::MySql => "mysql",
            DatabaseKind::Postgres => "postgres",
        };
        format!("{scheme}://shop@127.0.0.1:{}/shop", self.port)
    }

    /// The server's address.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// Starts pgbouncer in transaction mode, in front of this PostgreSQL server. If it is not
    /// installed, marks the test as skipped and returns `None`.
    pub fn start_pooler(&self) -> Option<Pooler> {
        let Some(program) = find("pgbouncer") else {
            skip_missing("pgbouncer");
            return None;
        };

        let (users, settings) = (self.home.path().join("users"), self.home.path().join("ini"));
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        // Consecutive transactions get different sessions, and every session is reset.
        let text = format!(
            "[databases]\nshop = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
             listen_port = {}\nunix_socket_dir =\nauth_type = scram-sha-256\nauth_file = {}\n\
             pool_mode = transaction\nserver_round_robin = 1\nserver_reset_query_always = 1\n",
            self.port,
            address.port(),
            users.display()
        );
        fs::write(&settings, text).expect("the test's own folder is writable");
        fs::write(&users, format!("\"shop\" \"{PASSWORD}\"\n")).expect("it is writable");

        let child = unprivileged(&program).arg("--quiet").arg(settings).spawn();
        let pooler = Pooler { address, child: child.expect("pgbouncer starts") };
        wait_until(START_WITHIN, "pgbouncer accepts connections", || {
            TcpStream::connect(address).map_err(|error| error.to_string())
        });
        Some(pooler)
    }

    /// The path of the CA certificate that signed the server's certificate.
    pub fn authority(&self) -> String {
        self.authority.file("authority.pem")
    }

    /// Runs a query and returns its rows as strings. A null value is `NULL`.
    #[track_caller]
    pub fn query(&self, sql: &str) -> Vec<Vec<String>> {
        self.query_as_root("shop", sql)
    }

    /// Like [`Self::query`], for queries that may fail, for example before the tables exist.
    ///
    /// # Errors
    /// The database's error message.
    pub fn try_query(&self, sql: &str) -> Result<Vec<Vec<String>>, String> {
        self.try_query_as_root("shop", sql)
    }

    #[track_caller]
    fn query_as_root(&self, database: &str, sql: &str) -> Vec<Vec<String>> {
        let result = self.try_query_as_root(database, sql);
        result.unwrap_or_else(|why| panic!("{sql}: {why}"))
    }

    fn try_query_as_root(&self, database: &str, sql: &str) -> Result<Vec<Vec<String>>, String> {
        let mut client = match self.kind {
            DatabaseKind::MariaDb | DatabaseKind::MySql => {
                let program = match self.kind {
                    DatabaseKind::MySql => find_mysql("mysql"),
                    _ => find("mariadb"),
                };
                let mut client = Command::new(program.expect("it comes with the server"));
                client.args(["--no-defaults", "--user=root", "--batch", "--skip-column-names"]);
                if self.kind == DatabaseKind::MariaDb {
                    client.arg("--skip-ssl");
                }
                client.arg("--default-character-set=utf8mb4");
                client.arg("--socket").arg(self.socket());
                client.args(["--execute", sql]).arg(database);
                client
            }
            DatabaseKind::Postgres => {
                let mut client = Command::new(find_psql().expect("it comes with the server"));
                let port = self.port.to_string();
                client.arg("-h").arg(self.home.path()).args(["-p", &port, "-U", "root"]);
                client.args(["-X", "-q", "-A", "-t", "-F", "\t", "-P", "null=NULL"]);
                client.args(["-v", "ON_ERROR_STOP=1", "-c", sql]);
                client.arg(if database.is_empty() { "postgres" } else { database });
                client
            }
        };

        let response = run(&mut client).if_ok()?;
        let row = |line: &str| line.split('\t').map(str::to_owned).collect();
        Ok(response.stdout.lines().map(row).collect())
    }

    /// A `qiang sink` command that copies flows from the node at `server` to this database.
    pub fn sink(&self, server: &str, arguments: &[&str]) -> Command {
        Self::sink_to(&self.url(), server, arguments)
    }

    /// Like [`Self::sink`], over TLS, trusting the CA certificate at `authority`.
    pub fn tls_sink(&self, authority: &str, server: &str, arguments: &[&str]) -> Command {
        let parameter = match self.kind {
            DatabaseKind::MariaDb | DatabaseKind::MySql => "root_cert_path",
            DatabaseKind::Postgres => "sslrootcert",
        };
        let url = format!("{}?{parameter}={authority}", self.url());
        Self::sink_to(&url, server, arguments)
    }

    /// Like [`Self::sink`], for any URL.
    pub fn sink_to(url: &str, server: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.args(["sink", url]).args(arguments);
        command.env("QIANG_SERVER", server).env("NO_COLOR", "1");
        command.env("QIANG_DATABASE_PASSWORD", PASSWORD);
        command.stdin(Stdio::null());
        command
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = fs::read_to_string(self.home.path().join("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(80)..];
            eprintln!("---- the database's log ----\n{}", last.join("\n"));
        }
    }
}
