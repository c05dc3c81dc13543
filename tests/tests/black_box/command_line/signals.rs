//! In a container, a command runs as process 1, which gets no default action for a signal.

use qiang_tests::{Node, binary, run, skip, succeeds, wait_until};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

#[test]
fn a_command_that_follows_a_feed_stops_as_process_1() {
    if !succeeds("unshare", &["--pid", "--fork", "true"]) {
        return skip("a process namespace needs root");
    }
    let node = Node::start();
    for (command, signal, code) in [("changes", "INT", 130), ("flows tail", "TERM", 143)] {
        let mut unshare = Command::new("unshare")
            .args(["--pid", "--kill-child"])
            .arg(binary())
            .args(command.split(' '))
            .args(["--follow", "--server", &node.http_address()])
            .stdout(Stdio::piped())
            .spawn()
            .expect("it was tried before");
        let mut printed = BufReader::new(unshare.stdout.take().expect("a pipe"));
        printed.read_line(&mut String::new()).expect("the heading");
        let pid = unshare.id();
        let send = format!("kill -{signal} $(cat /proc/{pid}/task/{pid}/children)");
        run(Command::new("sh").args(["-c", &send])).ok();
        let status = wait_until(Duration::from_secs(30), "the command ends", || {
            let status = unshare.try_wait().expect("a child can be waited for");
            status.ok_or(format!("{command} is running"))
        });
        assert_eq!(status.code(), Some(code), "{command}");
    }
}
