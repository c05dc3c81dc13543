//! Follows the README and the tutorials one after the other on one demo cluster, and compares their
//! output. `manual.rs` describes the `sh` blocks of the guides.
//!
//! The pages follow these conventions:
//!
//! - Fenced blocks marked `console` run. A line that starts with `$ ` is a command, and a
//!   trailing `\` continues it on the next line. The lines up to the next command are its expected
//!   output, stdout and stderr together.
//! - A block marked `console serving` has one command that keeps running. Its expected output must
//!   appear within a minute, and more output may follow. The test ends it with Ctrl-C.
//! - `…` within a line matches any text, and `…` on its own line matches any number of lines. An
//!   RFC 3339 time matches any other time, and a run of spaces matches any other run of spaces.
//!   Everything else must match exactly.
//! - Commands run in order in the repository's root, with the binary under test first in `PATH`.
//!   `./dev demo` is replaced by `qiang demo` to avoid another build. Port 7400 and the ports after
//!   it are replaced by free ports. Data goes to a temporary folder unless the command names one.
//! - `PID1` to `PID4`, `DATA` and `qiang serve --node-id 1 …` are completed from the output of the
//!   demo.
//! - `qiang status` is repeated until it prints the expected output.
//! - A command must exit with 0, unless its output ends with a line such as `# exits with 1`.

use super::manual::examples;
use crate::redis::run_guide_examples;
use qiang_tests::{
    Block, ClusterPermit, DocExamples, Step, assert_no_panic_in_logs, binary, comes_true,
    free_port_range, matches_printed, run, wait_until,
};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// The first port that the pages use. The test replaces it and the ports that follow it.
const README_PORT: u16 = 7400;
/// The number of consecutive HTTP ports to replace. Their peer ports, 100 higher, are replaced too.
const PORTS: u16 = 5;
const COMES_UP_WITHIN: Duration = Duration::from_mins(1);
const ENDS_WITHIN: Duration = Duration::from_secs(20);

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ lies in the root").to_owned()
}

fn read(page: &str) -> String {
    fs::read_to_string(root().join(page)).expect("the page")
}

#[test]
fn the_tutorials_work_one_after_the_other_on_one_demo_cluster() {
    let tutorial = "docs/getting-started.md";
    let blocks = DocExamples::parse(&read(tutorial)).blocks;
    let (demo, steps) = blocks.split_first().expect("a block that starts the demo");
    assert!(demo.serving && steps.len() >= 5, "{blocks:?}");
    let tour = DocExamples::parse(&read("README.md")).blocks;
    assert_eq!(tour.iter().flat_map(|block| &block.steps).count(), 3);

    let mut reader = Reader::new();
    reader.walk(tutorial, std::slice::from_ref(demo));
    reader.walk("README.md", &tour);
    reader.walk(tutorial, steps);
    for guide in [
        "retries",
        "waiting-lists",
        "draws",
        "pools",
        "purchase-limits",
        "product-pages",
        "fair-sales",
    ] {
        let page = format!("docs/guides/{guide}.md");
        reader.walk(&page, &DocExamples::parse(&read(&page)).blocks);
    }
    for guide in ["checkout", "checkout-cart", "checkout-refunds", "from-redis"] {
        reader.run_sh_blocks(&format!("docs/guides/{guide}.md"));
    }
    run_guide_examples(&reader.redis_port());
}

/// The fields of each grab that `page` sends with `curl`, and those of its first item.
fn fields_of_grabs(page: &str) -> Vec<Vec<String>> {
    let fields = |request: &str| {
        let body = request.split('\'').nth(1).expect("a quoted body");
        let grab: Value = serde_json::from_str(body).expect("a JSON body");
        let objects = [&grab, &grab["items"][0]].into_iter().filter_map(Value::as_object);

        let mut names: Vec<String> = objects.flat_map(|object| object.keys().cloned()).collect();
        names.sort();
        names
    };
    read(page).split(":7400/v1/grabs ").skip(1).map(fields).collect()
}

#[test]
fn the_tour_and_the_tutorial_send_the_grab_of_the_checkout_guide() {
    let expected = &fields_of_grabs("docs/guides/checkout.md")[0];
    for page in ["README.md", "docs/getting-started.md"] {
        let grabs = fields_of_grabs(page);
        assert!(!grabs.is_empty(), "{page} has no grab");
        assert!(grabs.iter().all(|grab| grab == expected), "{page}: {grabs:?}, not {expected:?}");
    }

    for block in DocExamples::parse(&read("docs/getting-started.md")).blocks {
        for step in block.steps.iter().filter(|step| step.command.starts_with("qiang grab")) {
            for flag in ["--replace", "--revision 1", "--sku", "--total"] {
                assert!(step.command.contains(flag), "no {flag} in `{}`", step.command);
            }
        }
    }
}

#[test]
fn the_chinese_pages_show_only_tested_examples() {
    let translations: [(&str, &[&str], &[&str]); 7] = [
        ("README.zh-CN.md", &["README.md"], &["console"]),
        ("docs/zh-CN/getting-started.md", &["docs/getting-started.md"], &["console"]),
        ("docs/zh-CN/checkout.md", &["docs/guides/checkout.md"], &["sh", "json"]),
        ("docs/zh-CN/checkout-cart.md", &["docs/guides/checkout-cart.md"], &["sh", "json"]),
        ("docs/zh-CN/checkout-refunds.md", &["docs/guides/checkout-refunds.md"], &["sh", "json"]),
        (
            "docs/zh-CN/production.md",
            &[
                "docs/operations/production.md",
                "docs/operations/membership.md",
                "docs/guides/sinks.md",
            ],
            &["sh"],
        ),
        ("docs/zh-CN/from-redis.md", &["docs/guides/from-redis.md"], &["sh", "python"]),
    ];
    for (translation, originals, tested) in translations {
        let chinese = read(translation);
        let english: String = originals.iter().map(|page| read(page)).collect();
        let blocks =
            chinese.split("```").filter(|block| tested.iter().any(|info| block.starts_with(info)));
        assert!(blocks.clone().next().is_some(), "{translation}");
        for block in blocks {
            assert!(english.contains(block), "{originals:?} lack {block}");
        }
    }
}

/// Runs the commands of the pages in a shell, as a reader would.
struct Reader {
    home: TempDir,
    base_port: u16,
    serving: Vec<Child>,
    _permit: ClusterPermit,
}

impl Reader {
    fn new() -> Self {
        Self {
            home: tempfile::tempdir().expect("a temporary directory"),
            base_port: free_port_range(PORTS),
            serving: Vec::new(),
            _permit: ClusterPermit::acquire(),
        }
    }

    #[track_caller]
    fn walk(&mut self, page: &str, blocks: &[Block]) {
        for block in blocks {
            assert!(
                !block.serving || block.steps.len() == 1,
                "{page}:{}: a serving block holds one command",
                block.line
            );
            for step in &block.steps {
                eprintln!("{page}:{}: $ {}", step.line, step.command);
                if block.serving {
                    self.serve(step);
                } else {
                    self.step(page, step);
                }
            }
        }
    }

    #[track_caller]
    fn run_sh_blocks(&self, page: &str) {
        let examples = examples(&read(page));
        assert!(!examples.is_empty(), "{page} has no examples");
        for example in examples {
            let strict = r#"set -e; curl() { command curl --fail-with-body "$@"; }"#;
            let run = run(&mut self.shell(&format!("{strict}\n{}", example.commands)));
            if let Err(why) = example.compare(&run, 0) {
                panic!("{page}: {why}");
            }
        }
    }

    /// The file with the output of the `index`th serving command. The demo is the first.
    fn serving_log(&self, index: usize) -> PathBuf {
        self.home.path().join(format!("serving-{index}.log"))
    }

    /// The rest of the first line of the demo's output that contains `start`.
    fn printed_after(&self, start: &str) -> String {
        let printed = fs::read_to_string(self.serving_log(0)).expect("the demo's output");
        let (_, rest) = printed.split_once(start).expect(start);
        rest.lines().next().expect(start).to_owned()
    }

    /// The process id that the demo has printed for node `id`.
    fn pid_of(&self, id: u8) -> String {
        let line = self.printed_after(&format!("node {id}   http://"));
        let mut words = line.split_whitespace().skip_while(|word| *word != "pid");
        words.nth(1).expect("a process id").to_owned()
    }

    /// The Redis port that the demo has printed.
    fn redis_port(&self) -> String {
        let rest = self.printed_after("redis-cli -p ");
        rest.chars().take_while(char::is_ascii_digit).collect()
    }

    #[track_caller]
    fn step(&self, page: &str, step: &Step) {
        let (expected, code) = expectation(&step.printed);
        let printed: Vec<String> = expected.iter().map(|line| self.on_my_ports(line)).collect();
        let attempt = || -> Result<(), String> {
            let run = run(&mut self.shell(&format!("{{ {}\n}} 2>&1", step.command)));
            if run.code == Some(code) && matches_printed(&printed, &run.stdout) {
                return Ok(());
            }
            Err(format!(
                "{page}:{}: expected exit code {code} and\n{}\nfrom {run}",
                step.line,
                printed.join("\n")
            ))
        };
        if step.command == "qiang status" {
            wait_until(COMES_UP_WITHIN, "the expected status", attempt);
        } else if let Err(why) = attempt() {
            panic!("{why}");
        }
    }

    #[track_caller]
    fn serve(&mut self, step: &Step) {
        let log = self.serving_log(self.serving.len());
        let out = File::create(&log).expect("a log file");
        let mut command = self.shell(&format!("exec {}", step.command));
        command
            .stdin(Stdio::null())
            .stdout(out.try_clone().expect("a second handle"))
            .stderr(out)
            .process_group(0);
        self.serving.push(command.spawn().expect("a shell"));
        let mut printed: Vec<String> =
            step.printed.iter().map(|line| self.on_my_ports(line)).collect();
        printed.push("…".to_owned());
        let child = self.serving.last_mut().expect("it was just started");
        wait_until(COMES_UP_WITHIN, &format!("the output of `{}`", step.command), || {
            let exited = child.try_wait().expect("a child can be waited for");
            let seen = fs::read_to_string(&log).expect("its output");
            assert!(exited.is_none(), "`{}` exited:\n{seen}", step.command);
            matches_printed(&printed, &seen)
                .then_some(())
                .ok_or(format!("printed\n{seen}\nexpected\n{}", printed.join("\n")))
        });
    }

    fn shell(&self, command: &str) -> Command {
        let bin = binary();
        let folder =
            bin.parent().expect("a binary lies in a folder").to_string_lossy().into_owned();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut shell = Command::new("bash");
        shell
            .args(["-c", &self.on_my_machine(command)])
            .current_dir(root())
            .env("PATH", format!("{folder}:{path}"))
            .env("QIANG_SERVER", format!("127.0.0.1:{}", self.base_port))
            .env("NO_COLOR", "1")
            // Make the run independent of this machine's proxy settings.
            .env("no_proxy", "*")
            // The pages show no retried command, so a stall must not start an election.
            .env("QIANG_PEER__ELECTION_TIMEOUT_MS", "1000")
            .env("TMPDIR", self.home.path());
        shell
    }

    /// Rewrites a command to use the test's binary, data directory, ports and processes.
    fn on_my_machine(&self, command: &str) -> String {
        let mut command = command.replace("./dev demo", "qiang demo");
        // A reader pauses too. Meanwhile, the node saves which of its entries are committed.
        command = command.replace("kill -9 ", "sleep 1; kill -9 ");
        if let Some((before, after)) = command.clone().split_once("qiang demo") {
            let data = if after.contains("--data-dir") {
                String::new()
            } else {
                format!(" --data-dir '{}'", self.home.path().join("demo").display())
            };
            let port = if after.contains("--base-port") {
                String::new()
            } else {
                format!(" --base-port {}", self.base_port)
            };
            command = format!("{before}qiang demo{data}{port}{after}");
        }
        // Replace the ports first, because the demo's own numbers may contain the same digits.
        command = self.on_my_ports(&command);
        for id in 1..=4 {
            let placeholder = format!("PID{id}");
            if command.contains(&placeholder) {
                command = command.replace(&placeholder, &self.pid_of(id));
            }
        }
        let demo = self.home.path().join("demo");
        command = command.replace("DATA/", &format!("{}/", demo.display()));
        let restart = "qiang serve --node-id 1 ";
        if command.ends_with(&format!("{restart}…")) {
            command = command.replace('…', &self.printed_after(restart));
        }
        command
    }

    fn on_my_ports(&self, text: &str) -> String {
        let steps = (0..PORTS).flat_map(|step| [step, step + 100]);
        steps.fold(text.to_owned(), |text, step| {
            text.replace(
                &format!(":{}", README_PORT + step),
                &format!(":{}", self.base_port + step),
            )
        })
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        for child in &mut self.serving {
            let group =
                i32::try_from(child.id()).ok().and_then(Pid::from_raw).expect("a process id");
            let interrupted = kill_process_group(group, Signal::INT);
            let ended = interrupted.is_ok()
                && comes_true(ENDS_WITHIN, || !matches!(child.try_wait(), Ok(None)));
            if !ended {
                eprintln!("Ctrl-C did not end what the README started; it is killed");
                let killed = kill_process_group(group, Signal::KILL);
                let waited = child.wait();
                eprintln!("{killed:?} {waited:?}");
            }
            assert!(ended || std::thread::panicking(), "Ctrl-C stops all");
        }
        assert_no_panic_in_logs(self.home.path());
        assert_no_panic_in_logs(&self.home.path().join("demo"));
    }
}

/// Splits the lines below a command into the expected output and the expected exit code.
fn expectation(printed: &[String]) -> (Vec<String>, i32) {
    let mut code = 0;
    let mut lines = Vec::new();
    for line in printed {
        match line.strip_prefix("# exits with ") {
            Some(number) => code = number.trim().parse().expect("`# exits with N`"),
            None => lines.push(line.clone()),
        }
    }
    (lines, code)
}
