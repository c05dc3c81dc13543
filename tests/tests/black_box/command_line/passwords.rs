//! Every flag, variable and setting that takes an address refuses a password, and does not show it.

use std::fs;
use std::process::Command;

use qiang_tests::{binary, free_port, run};

/// Command lines, with their variables in front. `URL` is replaced, and the file `node.toml` has
/// the setting that follows a `|`.
const USES: &[&str] = &[
    "status --server URL",
    "status --server ADDRESS,URL",
    "status --server=URL,ADDRESS",
    "QIANG_SERVER=URL status",
    "status URL",
    "raft add-node 2 --dc a --address URL",
    "raft remove-node --host URL",
    "sink URL",
    "sink webhook URL --state state.json",
    "sink kafka topic --state state.json --feed changes --brokers URL",
    "archive archive --metrics URL",
    "restore URL --copy --data-dir new",
    "restore node.toml --copy --data-dir new --peer URL",
    "init cluster --node a=URL",
    "init cluster --node a=127.0.0.1 --sink URL",
    "serve --print-config --listen URL",
    "serve --print-config --redis-listen URL",
    "serve --print-config --peer-listen URL",
    "serve --print-config --peer-advertise URL",
    "serve --print-config --peers URL",
    "serve --print-config --join URL",
    "QIANG_REDIS__ADVERTISE=URL serve --print-config",
    "QIANG_HTTP__AVAILABILITY_ORIGINS=URL serve --print-config",
    "QIANG_DISCOVERY__PEERS=URL serve --print-config",
    "serve --print-config --config node.toml|http.listen",
    "serve --print-config --config node.toml|http.availability_origins",
    "serve --print-config --config node.toml|redis.listen",
    "serve --print-config --config node.toml|redis.advertise",
    "serve --print-config --config node.toml|peer.advertise",
    "serve --print-config --config node.toml|discovery.peers",
];

#[test]
fn no_address_accepts_or_repeats_a_password() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let address = format!("127.0.0.1:{}", free_port());
    let urls = [
        format!("http://ann:hidden@{address}"),
        format!("ann:hidden@{address}"),
        "mysql://ann:hidden,hidden/hidden@127.0.0.1".to_owned(),
    ];

    let mut faults = Vec::new();
    for (line, url) in USES.iter().flat_map(|line| urls.iter().map(move |url| (line, url))) {
        let (line, setting) = line.split_once('|').unwrap_or((line, "node.name"));
        fs::write(home.path().join("node.toml"), format!("{setting} = {url:?}")).expect("a file");

        let mut command = Command::new(binary());
        command.current_dir(home.path()).env("QIANG_SERVER", &address);
        for word in line.replace("ADDRESS", &address).replace("URL", url).split(' ') {
            match word.split_once('=') {
                Some((name, value)) if name.starts_with("QIANG_") => command.env(name, value),
                _ => command.arg(word),
            };
        }

        let refused = run(&mut command);
        let output = format!("{}{}", refused.stdout, refused.stderr);
        if refused.code != Some(2) || output.contains("hidden") {
            faults.push(format!("{line} with {url}: {:?}, {}", refused.code, refused.stderr));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
