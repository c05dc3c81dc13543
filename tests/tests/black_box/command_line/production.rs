//! `qiang init`, `qiang check` and the page "Go to production".

use super::manual::examples;
use qiang_tests::{
    ClusterPermit, Node, Run, binary, matches_printed, run, run_within, skip, skip_missing,
    succeeds,
};
use std::fs;
use std::os::unix::fs::PermissionsExt;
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

fn init(dir: &Path, flags: &str) -> Run {
    run(Command::new(binary())
        .arg("init")
        .arg(dir)
        .args(flags.split(' ')))
}

#[test]
fn init_overwrites_nothing_and_keeps_its_secrets() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    for (flags, cause) in [
        ("--node a=one --node b=one", "already has a node"),
        ("--node a=one --node b=two --node c=three", "one or two"),
        ("--node a=10.0.0.1:7400", "without a port"),
        ("--node a=one --sink oracle://db", "--sink"),
        ("--renew", "authority.key"),
    ] {
        init(&dir, flags).fails_naming(2, &[cause]);
        assert!(!dir.exists(), "{flags}");
    }
    let flags = "--node a=one --node b=fd00::2 --archiver spare --sink mysql://qiang@db/qiang";
    let created = init(&dir, flags);
    let files = || -> Vec<String> {
        let read = |path| fs::read_to_string(path).expect("a listed file");
        created.ok().lines().map(read).collect()
    };
    for path in created.ok().lines() {
        let mode = fs::metadata(path).expect("a file").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{path}");
    }
    let before = files();
    assert!(before.concat().contains(r#"targets: ["spare:7410"]"#));
    init(&dir, flags).fails_naming(2, &["not empty"]);
    init(&dir, "--add-node b=one").fails_naming(2, &["already has a node"]);
    init(&dir, "--add-node b=spare").ok();
    assert_eq!(files(), before);
    let added = fs::read_to_string(dir.join("spare/node.toml")).expect("its settings");
    assert!(
        added.contains("[fd00::2]:7500") && !added.contains("expect"),
        "{added}"
    );
}

#[test]
fn every_machine_s_folder_follows_the_list_of_tokens() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    init(&dir, "--node a=one --node b=two").ok();
    init(&dir, "--add-node b=three").ok();
    // Like many editors, sed replaces the file instead of writing to it.
    let list = dir.join("tokens");
    run(Command::new("sed").args(["-i", "/^shop /d"]).arg(&list)).ok();
    let new = "token new li.lei --role support --append-to".split(' ');
    run(Command::new(binary()).args(new).arg(&list)).ok();
    for host in ["one", "two", "three"] {
        let tokens = fs::read_to_string(dir.join(host).join("tokens")).expect("its tokens");
        let names = tokens.lines().filter_map(|line| line.split(' ').next());
        let names: Vec<&str> = names.collect();
        assert_eq!(names, ["admin", "prometheus", "archiver", "li.lei"]);
    }
}

#[test]
fn check_names_each_problem_with_its_remedy() {
    let node = Node::start();
    let coming = |id| node.promotion(id).starts_in_ms(3_600_000);
    coming("fine").per_pin(1).create();
    coming("unlimited").create();
    node.promotion("pool").per_pin(1).create();
    coming("member").pools(&["pool"]).create();
    node.promotion("far").starts_in_ms(50 * 3_600_000).create();
    let line = |checked: &Run, name: &str| {
        let mut lines = checked.stdout.lines();
        let found = lines.find(|line| line.split_whitespace().nth(1) == Some(name));
        let words = found.expect("every check has a line").split_whitespace();
        words.collect::<Vec<_>>().join(" ")
    };
    let checked = node.cli(&["check"]);
    checked.exits(6);
    assert!(line(&checked, "backup").starts_with("FAILED backup no archiver"));
    assert!(line(&checked, "switches").starts_with("ok"));
    assert_eq!(
        line(&checked, "promotions"),
        "warning promotions unlimited has no limit per person. Correct it with `qiang promo update`"
    );

    let phone = |id| coming(id).per_pin(1).with("sku_ids", vec!["phone"]);
    phone("dear").price(100, 900).create();
    phone("twin").create();
    node.cli(&["promo", "stop", "fine"]).ok();
    node.cli(&["promo", "stop", "pool"]).ok();
    node.cli(&["config", "set", "degraded=true"]).ok();
    let checked = node.cli(&["check", "--dc", "b"]);
    for (name, part) in [
        ("promotions", "dear costs more"),
        ("promotions", "dear overlaps"),
        ("promotions", "its pool pool is stopped"),
        ("promotions", "fine is stopped"),
        ("switches", "degraded=false"),
        ("leader", "no node is in data centre b"),
    ] {
        let line = line(&checked, name);
        assert!(line.starts_with("FAILED") && line.contains(part), "{line}");
    }
    node.get("/v1/cluster/checks").expect(200);
    node.get("/v1/cluster/checks?dc=a/b").invalid_field("dc");
}
