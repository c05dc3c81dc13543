//! The continuous archive and point-in-time restore.

mod archiver;
mod attempts;
mod damage;
mod draws;
mod generations;
mod idle;
mod loss;
mod random_sale;
mod repeats;
mod restore;

use qiang_tests::{Node, Run, binary, free_port, run, wait_until};
use serde_json::Value;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;
use tempfile::TempDir;

const WITHIN: Duration = Duration::from_mins(1);

/// An archive in a temporary directory, and its archiver, which is killed on drop.
pub(crate) struct Archive {
    home: TempDir,
    process: Option<Child>,
    metrics_address: String,
}

impl Archive {
    /// Starts an archiver, and waits for its first base backup.
    pub(crate) fn of(node: &Node, flags: &[&str]) -> Self {
        let mut archive = Archive {
            home: TempDir::with_prefix("qiang-archive-").expect("a temporary directory"),
            process: None,
            metrics_address: format!("127.0.0.1:{}", free_port()),
        };
        archive.start(&node.http_address(), flags);
        archive.wait_for(node);
        archive
    }

    fn dir(&self) -> PathBuf {
        self.home.path().join("archive")
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.args(words).arg(self.dir());
        command
    }

    pub(crate) fn start(&mut self, servers: &str, flags: &[&str]) {
        self.start_command(self.command(&["archive"]), servers, flags);
    }

    /// Like `start`, for a `command` that runs `qiang archive DIRECTORY`.
    fn start_command(&mut self, mut command: Command, servers: &str, flags: &[&str]) {
        assert!(self.process.is_none(), "the archiver is running");
        command.args(["--server", servers, "--interval", "20ms"]);
        command.args(["--metrics", &self.metrics_address]).args(flags);
        let mut options = File::options();
        let log = options.create(true).append(true);
        command.stderr(log.open(self.home.path().join("log")).expect("a file"));
        self.process = Some(command.spawn().expect("the archiver starts"));
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().expect("the signal is delivered");
            process.wait().expect("a killed process ends");
        }
    }

    /// Everything that the archivers have printed.
    fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("log")).expect("the archiver's log")
    }

    fn metrics(&self) -> Result<String, String> {
        let request = ureq::get(format!("http://{}/metrics", self.metrics_address));
        let response = request.config().proxy(None).build().call();
        let text = response.and_then(|mut response| response.body_mut().read_to_string());
        text.map_err(|error| error.to_string())
    }

    /// Waits until the value of a metric fits.
    #[track_caller]
    fn wait_for_metric(&self, name: &str, fits: impl Fn(f64) -> bool) {
        wait_until(WITHIN, name, || {
            let page = self.metrics()?;
            let value = page.lines().find_map(|line| line.strip_prefix(name));
            let value = value.and_then(|value| value.trim().parse().ok());
            let found = value.is_some_and(&fits).then_some(());
            found.ok_or_else(|| format!("{page}{}", self.log()))
        });
    }

    /// Waits until the archive has everything that `node` has committed. Returns the cursor of that
    /// point.
    #[track_caller]
    pub(crate) fn wait_for(&self, node: &Node) -> String {
        let (history, cursor) = feed_end(node);
        let config = node.get("/v1/config").expect(200)["version"].as_u64();
        let wanted = (number(&cursor) >> 16, config.expect("a version"));
        wait_until(WITHIN, "the archive is up to date", || {
            let mut files = self.files();
            files.retain(|file| file.to_string_lossy().contains(&history));
            let reaches = |file: &PathBuf| {
                let name = file.file_name().expect("a name").to_string_lossy();
                let mut numbers = name.split(['-', '.']).map(number);
                numbers.next() >= Some(wanted.0) && numbers.next() >= Some(wanted.1)
            };
            let found = files.iter().any(reaches).then_some(());
            found.ok_or_else(|| format!("{wanted:?} is not in {files:?}\n{}", self.log()))
        });
        cursor
    }

    /// Waits until the archivers have printed `text` this many times.
    #[track_caller]
    fn wait_for_log(&self, text: &str, count: usize) {
        wait_until(WITHIN, text, || {
            let log = self.log();
            (log.matches(text).count() >= count).then_some(()).ok_or(log)
        });
    }

    /// The base backups and segments of all series, sorted by path.
    fn files(&self) -> Vec<PathBuf> {
        let mut files = self.all_files();
        files.retain(|file| file.extension().is_none_or(|found| found != "mark"));
        files
    }

    /// Like `files`, but with the idle marks.
    fn all_files(&self) -> Vec<PathBuf> {
        let list = |dir: PathBuf| {
            let entries = fs::read_dir(dir).into_iter().flatten().flatten();
            entries.map(|entry| entry.path())
        };
        let mut files: Vec<PathBuf> = list(self.dir()).flat_map(list).flat_map(list).collect();
        files.sort();
        files
    }

    pub(crate) fn files_ending_in(&self, extension: &str) -> Vec<PathBuf> {
        let mut files = self.all_files();
        files.retain(|file| file.extension().is_some_and(|found| found == extension));
        files
    }

    /// Waits until the list of base backups fits.
    #[track_caller]
    pub(crate) fn wait_for_bases(&self, fits: impl Fn(&[PathBuf]) -> bool) {
        wait_until(WITHIN, "the archive has the expected base backups", || {
            let bases = self.files_ending_in("backup");
            let found = fits(&bases).then_some(());
            found.ok_or_else(|| format!("{bases:?}\n{}", self.log()))
        });
    }

    fn verify(&self) -> Run {
        run(self.command(&["archive", "verify"]).args(["-o", "json"]))
    }

    /// The series of an archive that has no problem.
    #[track_caller]
    fn series(&self) -> Vec<Value> {
        let verified = self.verify();
        verified.ok();
        verified.json()["series"].as_array().expect("series").clone()
    }

    /// Restores into the new directory `name`, as a replacement unless `flags` has `--copy`.
    pub(crate) fn restore(&self, name: &str, flags: &[&str]) -> Run {
        let mut command = self.command(&["restore"]);
        command.arg("--data-dir").arg(self.home.path().join(name));
        command.args((!flags.contains(&"--copy")).then_some("--replace"));
        run(command.args(["-o", "json"]).args(flags))
    }

    /// Restores into the new directory `name`, and starts a node on it.
    #[track_caller]
    pub(crate) fn restored(&self, name: &str, flags: &[&str]) -> Node {
        self.restore(name, flags).ok();
        self.node_on(name)
    }

    /// Kills and empties `node`, and starts a restored node at its addresses, as the manual does.
    #[track_caller]
    pub(crate) fn restore_in_place(&self, node: &mut Node, flags: &[&str]) -> Value {
        node.kill();
        fs::remove_dir_all(node.data_dir()).expect("the node's files are deleted");

        let data_dir = node.data_dir().to_str().expect("UTF-8");
        let restore = self.restore(data_dir, &[flags, &["--peer", &node.peer_address()]].concat());
        restore.ok();
        node.restart();
        restore.json()
    }

    pub(crate) fn node_on(&self, name: &str) -> Node {
        let data_dir = self.home.path().join(name);
        let mut node = Node::builder().data_dir(&data_dir).prepare();
        node.restart();
        node
    }
}

impl Drop for Archive {
    fn drop(&mut self) {
        self.kill();
    }
}

fn number(text: &str) -> u64 {
    text.parse().expect("a number")
}

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

fn name_of(file: &Path) -> &str {
    let name = file.file_name().and_then(|name| name.to_str());
    name.expect("a UTF-8 name")
}

/// The history id and the end of the change feed.
fn feed_end(node: &Node) -> (String, String) {
    let page = node.get("/v1/changes?after=now").expect(200);
    (text(&page["history"]), text(&page["next"]))
}

/// Grabs one unit of the promotion `A`.
#[track_caller]
/// Also sells on a restored node that has not taken over.
fn sell(node: &Node, order: &str) {
    node.recovering().grab(order, order).of("A", 1).granted();
}

fn has_order(node: &Node, order: &str) -> bool {
    node.order(order).response().status == 200
}
