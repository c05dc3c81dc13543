//! A comparison that a signal ends leaves no server and no data behind.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tempfile::TempDir;

/// Long enough for a loaded machine.
const START_TIMEOUT: Duration = Duration::from_mins(1);

/// A comparison that waits for a server which never becomes ready.
struct Comparison {
    child: Child,
    server: Pid,
    home: TempDir,
}

impl Comparison {
    /// `hang_up_flag` tells `env` whether SIGHUP is ignored, so the test runner's own setting has
    /// no effect.
    fn start(hang_up_flag: &str) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let server = home.path().join("qiang");
        let pid_file = home.path().join("pid");
        // The comparison first reads the help. That process must not pass for the server.
        let script = format!(
            "#!/bin/sh\n[ \"$1\" = serve ] || exit 0\necho $$ >'{}'\nexec sleep 120\n",
            pid_file.display()
        );
        fs::write(&server, script).expect("a scratch file");
        fs::set_permissions(&server, Permissions::from_mode(0o755)).expect("it is ours");

        let data = home.path().join("data");
        fs::create_dir(&data).expect("a directory");
        let child = Command::new("env")
            .args([hang_up_flag, env!("CARGO_BIN_EXE_qiang-load"), "compare"])
            .args(["--only", "sql-hot", "--qiang-only", "--no-wait", "--qiang"])
            .arg(&server)
            .arg("--data-dir")
            .arg(&data)
            .stderr(Stdio::null())
            .spawn()
            .expect("qiang-load starts");

        Comparison { child, server: wait_for_pid(&pid_file), home }
    }

    /// Sends `signal`, and checks that nothing is left.
    fn end_with(mut self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it is running");
        let status = self.child.wait().expect("it is our child");

        assert!(test_kill_process(self.server).is_err(), "the server runs after {status}");
        let data = fs::read_dir(self.home.path().join("data")).expect("it is there");
        assert_eq!(data.count(), 0, "{signal:?}");
    }
}

fn wait_for_pid(file: &Path) -> Pid {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        let text = fs::read_to_string(file).unwrap_or_default();
        if let Some(pid) = text.trim().parse().ok().and_then(Pid::from_raw) {
            return pid;
        }
        assert!(Instant::now() < deadline, "no server was started");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_closed_terminal_stops_the_servers() {
    Comparison::start("--default-signal=HUP").end_with(Signal::HUP);
}

#[test]
fn under_nohup_a_closed_terminal_is_still_ignored() {
    let comparison = Comparison::start("--ignore-signal=HUP");

    let status = fs::read_to_string(format!("/proc/{}/status", comparison.child.id())).unwrap();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
    let is_ignored = u64::from_str_radix(mask.trim(), 16).unwrap() & 1 != 0;

    comparison.end_with(Signal::TERM);
    assert!(is_ignored, "{status}");
}
