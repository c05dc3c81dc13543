//! The page "Go to production" works as printed.

use super::manual::examples;
use qiang_tests::{
    ClusterPermit, binary, matches_printed, run_within, skip, skip_missing, succeeds,
};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

const PAGE: &str = include_str!("../../../../docs/operations/production.md");

/// Replaces the page's `qiang check`. A check that succeeds may still ask to be repeated, until the
/// nodes have compared their clocks.
const CHECK: &str = r"
final_check() { local status=0; qiang check >checked || status=1; cat checked; ((status == 0)) && ! grep -q 'Check again' checked; }
echo CHECK; eventually final_check; echo CHECK
";

/// Runs after the page's commands: a sale, the scrapes, and the page's later changes.
const AFTERWARDS: &str = r#"
ssh root@10.0.0.1 "if grep expect /etc/qiang/node.toml; then exit 1; fi"
qiang promo create tea --quantity 1 --per-pin 1 --yes
QIANG_TOKEN=@cluster/shop.token qiang grab --order o-1 --pin alice --ip 203.0.113.9 tea:1

served() { openssl s_client -connect $1:7400 -CAfile cluster/authority.pem -x509_strict -verify_return_error </dev/null | openssl x509; }
is_renewed() { served $1 | cmp - cluster/$1/node.pem; }
qiang init cluster --renew
if is_renewed 10.0.0.1; then exit 1; fi
scp cluster/10.0.0.1/node.pem root@10.0.0.1:
ssh root@10.0.0.1 "install -g qiang -m 640 node.pem /etc/qiang"

qiang init cluster --add-node b=10.1.0.3
m=10.1.0.3
scp -r qiang_*.deb cluster/$m root@$m:
ssh root@$m "apt install --yes ./qiang_*.deb; install -g qiang -m 640 $m/* /etc/qiang; systemctl enable --now qiang"
install -g prometheus -m 640 cluster/prometheus/qiang-node-$m.yml /etc/prometheus
eventually bash -c "qiang check | grep '5 of 5 ready'"
eventually bash -c "curl -s --noproxy '*' 'localhost:9090/api/v1/query?query=sum(up)' | grep -F '\"6\"]'"
eventually is_renewed 10.0.0.1
"#;

#[test]
fn the_page_leads_from_empty_machines_to_a_passing_check_in_fifteen_commands() {
    if !succeeds("prometheus", &["--version"]) {
        return skip_missing("prometheus");
    }
    let commands: String = examples(PAGE).into_iter().map(|it| it.commands).collect();
    assert!(commands.lines().count() <= 15 && !commands.contains("&&"));
    let commands = commands.replace("qiang check\n", CHECK) + AFTERWARDS;
    let home = tempfile::tempdir().expect("a temporary directory");
    let _permit = ClusterPermit::acquire();
    let mut unshare = Command::new("unshare");
    unshare
        .env_clear()
        .args([
            "--mount-proc",
            "--net",
            "--pid",
            "--kill-child",
            "bash",
            "-ec",
        ])
        .args([include_str!("machines.sh"), "machines.sh", &commands])
        .args([&binary(), Path::new(ROOT), home.path()])
        .arg("10.0.0.1 10.0.0.2 10.1.0.1 10.1.0.2 10.1.0.3");
    let set_up = run_within(&mut unshare, Duration::from_mins(10));
    if !set_up.stdout.contains("machines can be made") {
        let why = &set_up.stderr;
        return skip(&format!(
            "the machines need root, namespaces and overlays: {why}"
        ));
    }
    assert_eq!(set_up.code, Some(0), "{}\n{}", set_up.stdout, set_up.stderr);
    let checked = set_up.stdout.split("CHECK\n").nth(1).expect("the check");
    let printed = PAGE.lines().skip_while(|line| *line != "```text").skip(1);
    let printed = printed.take_while(|line| *line != "```");
    let printed: Vec<String> = printed.map(str::to_owned).collect();
    assert!(matches_printed(&printed, checked), "{checked}");
}
