//! `qiang init` writes and changes a cluster's directory.

use qiang_tests::{Run, binary, run};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

fn init(dir: &Path, flags: &str) -> Run {
    run(Command::new(binary()).arg("init").arg(dir).args(flags.split(' ')))
}

#[test]
fn init_overwrites_nothing_and_keeps_its_secrets() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    for (flags, cause) in [
        ("--node a=one --node b=one", "already has a node"),
        ("--node a=one --node b=two --node c=three", "write witness=three instead of c=three"),
        ("--node witness=one", "one or two"),
        ("--archiver one", "authority.pem"),
        ("--refresh", "authority.pem"),
        ("--refresh --archiver one", "cannot be used with"),
        ("--renew --copy-settings", "--copy-settings"),
        ("--node a=10.0.0.1:7400", "without a port"),
        ("--node a=one --sink oracle://db", "--sink"),
        ("--node a=one --sink webhook --sink webhook", "at most once"),
        ("--node a=one --sink mysql://q@db/q --sink postgres://q@db/q", "at most once"),
        ("--node a=nodes.qiang.invalid", "share this name"),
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
    let tokens = text(&dir, "tokens");
    assert!(tokens.contains("\narchiver feed ") && tokens.contains("\nsink events "), "{tokens}");
    init(&dir, flags).fails_naming(2, &["not empty"]);
    init(&dir, "--add-node b=one").fails_naming(2, &["already has a node"]);
    assert_eq!(files(), before);
    init(&dir, "--add-node b=spare").ok();
    let without_spare = |text: &String| {
        let text = text.replace(",https://spare:7400", "");
        text.replace("fd00::2 spare'", "fd00::2'")
    };
    assert_eq!(files().iter().map(without_spare).collect::<Vec<_>>(), before);
    let added = fs::read_to_string(dir.join("spare/node.toml")).expect("its settings");
    assert!(added.contains("[fd00::2]:7500") && !added.contains("expect"), "{added}");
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
    let issued = run(Command::new(binary()).args(new).arg(&list));
    issued.ok();
    let advice = format!("Run `{}`.\n", dir.join("install.sh").display());
    assert_eq!(issued.stderr, advice);
    for host in ["one", "two", "three"] {
        let tokens = fs::read_to_string(dir.join(host).join("tokens")).expect("its tokens");
        let names = tokens.lines().filter_map(|line| line.split(' ').next());
        let names: Vec<&str> = names.collect();
        assert_eq!(names, ["admin", "prometheus", "archiver", "li.lei"]);
    }
}

/// Adds a machine, and returns the id in its settings.
fn add(dir: &Path, dc: &str, host: &str) -> Option<u64> {
    init(dir, &format!("--add-node {dc}={host}")).ok();
    let text = fs::read_to_string(dir.join(host).join("node.toml")).expect("its settings");
    text.lines().find_map(|line| line.strip_prefix("id = ")?.parse().ok())
}

#[test]
fn no_two_machines_get_the_same_id() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    init(&dir, "--node a=one --node b=two").ok();
    assert_eq!(add(&dir, "a", "three"), Some(3));
    // Version 0.3.0 left the id of an added node to the cluster.
    edit(&dir, "/^id = /d", "three/node.toml");
    assert_eq!(add(&dir, "b", "four"), Some(4));
    init(&dir, "--remove-node four").ok();
    assert_eq!(add(&dir, "b", "five"), Some(5));
    assert_eq!(add(&dir, "b", "four"), Some(4), "it replaces itself");
    fs::remove_dir_all(dir.join("one")).expect("its folder");
    run(Command::new("find").arg(dir.join("replaced")).args(["-path", "*/one/*", "-delete"])).ok();
    assert_eq!(add(&dir, "a", "one"), None, "the cluster knows its address");
    edit(&dir, "s/^id = 5/id = 4/", "five/node.toml");
    init(&dir, "--add-node a=six").fails_naming(2, &["both have the id 4"]);
}

#[test]
fn a_removed_machine_is_only_in_the_replaced_files() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    let nodes = "--node a=10.0.0.1 --node b=110.0.0.1";
    init(&dir, &format!("{nodes} --sink mysql://q@db/q --sink webhook")).ok();
    add(&dir, "a", "10.0.0.11");
    init(&dir, "--remove-node 10.0.0.1").ok();
    assert_eq!(naming(&dir, "10.0.0.1"), "");
    for file in ["admin.env", "archive.env", "sink.env", "sink2.env", "110.0.0.1/node.toml"] {
        assert!(naming(&dir, "10.0.0.11").contains(file), "{file}");
    }
    assert!(!dir.join("10.0.0.1").exists());
    init(&dir, "--remove-node 10.0.0.1").fails_naming(2, &["has no node on"]);
    init(&dir, "--remove-node 110.0.0.1").ok();
    assert!(dir.join("110.0.0.1/archive.token").exists());
    assert_eq!(init(&dir, "--renew").ok().lines().count(), 1);
    init(&dir, "--remove-node 10.0.0.11").exits(2);
}

fn text(dir: &Path, file: &str) -> String {
    fs::read_to_string(dir.join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

fn edit(dir: &Path, script: &str, file: &str) {
    run(Command::new("sed").args(["-i", script]).arg(dir.join(file))).ok();
}

/// The files outside `replaced` that contain this word.
fn naming(dir: &Path, word: &str) -> String {
    let flags = ["-rlwF", "--exclude-dir=replaced", word];
    run(Command::new("grep").args(flags).arg(dir)).stdout
}

#[test]
fn the_archiver_and_the_sinks_move_with_their_secrets() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    init(&dir, "--node a=10.0.0.1 --node a=10.0.0.2 --node b=10.1.0.1").ok();
    init(&dir, "--sink mysql://q@db/q").ok();
    init(&dir, "--sink postgres://q@db/q").fails_naming(2, &["already", "10.1.0.1/sink.env"]);
    init(&dir, "--sink webhook").ok();
    init(&dir, "--sink webhook").fails_naming(2, &["already", "10.1.0.1/sink2.env"]);
    assert!(text(&dir, "tokens").contains("\nsink events "));
    let flag = "/^SINK_FLAGS/s|$| --password-file /etc/qiang/db.password|";
    edit(&dir, flag, "10.1.0.1/sink.env");
    fs::write(dir.join("10.1.0.1/db.password"), "secret").expect("a file");
    let names =
        ["archive.token", "sink.token", "sink2.token", "db.password", "sink.env", "sink2.env"];
    let files = |host: &str| names.map(|name| text(&dir, &format!("{host}/{name}")));
    let before = files("10.1.0.1");
    assert!(text(&dir, "admin.env").contains("\narchiver='10.1.0.1'\n"));

    init(&dir, "--archiver 10.0.0.2").ok();
    assert_eq!(files("10.0.0.2"), before);
    assert_eq!(fs::read_dir(dir.join("10.1.0.1")).expect("a folder").count(), 5, "a node's files");
    assert_eq!(init(&dir, "--archiver 10.0.0.2").ok(), "");

    init(&dir, "--remove-node 10.0.0.2").ok();
    init(&dir, "--archiver fd00::9").ok();
    assert_eq!(naming(&dir, "10.0.0.2"), "");
    assert!(!dir.join("10.0.0.2").exists());
    assert!(text(&dir, "admin.env").contains("\narchiver='fd00::9'\n"));
    assert_eq!(files("fd00::9")[..4], before[..4]);
    assert_eq!(text(&dir, "fd00::9/authority.pem"), text(&dir, "authority.pem"));
    assert!(text(&dir, "fd00::9/archive.env").contains("--metrics [::]:7420"));
    assert!(text(&dir, "prometheus/qiang-archiver.yml").contains("[fd00::9]:7420"));
    assert!(text(&dir, "fd00::9/sink2.env").contains("--metrics [::]:7411"));
    let targets = text(&dir, "prometheus/qiang-sink.yml");
    assert!(targets.contains("[fd00::9]:7410") && targets.contains("[fd00::9]:7411"), "{targets}");
    assert_eq!(sink_names(&dir), "sink,sink2");
}

/// The names of the SQL sink and of the webhook, as a shell gets them from `admin.env`.
fn sink_names(dir: &Path) -> String {
    let script = r#". "$0/admin.env"; printf %s "$sql_sink,$webhook_sink""#;
    run(Command::new("bash").args(["-uc", script]).arg(dir)).ok().to_owned()
}

#[test]
fn two_sinks_share_no_token_port_or_unit() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    let created = init(&dir, "--node a=one --sink webhook --sink mysql://q@db/q");
    created.ok();
    let advice = "password into sink.env. Put the webhook's URL and secret into sink2.env.";
    assert!(created.stderr.contains(advice), "{created}");
    assert_eq!(sink_names(&dir), "sink,sink2");

    assert_ne!(text(&dir, "one/sink.token"), text(&dir, "one/sink2.token"));
    for (name, port) in [("sink", 7410), ("sink2", 7411)] {
        assert!(text(&dir, "tokens").contains(&format!("\n{name} events ")));
        let settings = text(&dir, &format!("one/{name}.env"));
        assert!(settings.contains(&format!("@/etc/qiang/{name}.token\n")), "{settings}");
        assert!(settings.contains(&format!("--metrics 0.0.0.0:{port}\n")), "{settings}");
    }

    // The second unit is the first one with its own settings and working directory.
    let package = super::manual::root().join("server/package");
    let second = text(&package, "qiang-sink2.service");
    assert_eq!(second.replace("sink2", "sink"), text(&package, "qiang-sink.service"));
    for path in ["=/etc/qiang/sink2.env\n", "=qiang-sink2\n", "=/var/lib/qiang-sink2\n"] {
        assert!(second.contains(path), "{path}");
    }
}

#[test]
fn a_released_folder_s_webhook_keeps_its_files_when_a_sql_sink_is_added() {
    // The operator may have quoted the destination in another way.
    for destination in ["'webhook'", "webhook", "\"webhook\" "] {
        let home = tempfile::tempdir().expect("a temporary directory");
        let dir = home.path().join("cluster");
        init(&dir, "--node a=10.0.0.1 --node b=10.1.0.2 --sink webhook").ok();
        add(&dir, "b", "10.1.0.3");
        let old = format!("{}/data/init/0.9.0-0.11.0/.", env!("CARGO_MANIFEST_DIR"));
        run(Command::new("cp").args(["-r", &old]).arg(&dir)).ok();
        edit(&dir, &format!("$a SINK_DESTINATION={destination}"), "10.1.0.2/sink.env");

        let kept = ["10.1.0.2/sink.env", "10.1.0.2/sink.token", "prometheus/prometheus.yml"];
        let before = kept.map(|file| text(&dir, file));
        init(&dir, "--sink webhook").fails_naming(2, &["already", "/sink.env"]);
        let added = init(&dir, "--sink mysql://q@db/q");
        added.ok();
        assert!(added.stderr.contains("database password into sink2.env"), "{added}");
        assert_eq!(sink_names(&dir), "sink2,sink");
        assert!(text(&dir, "install.sh").contains("qiang-sink2"));

        init(&dir, "--refresh").ok();
        assert_eq!(sink_names(&dir), "sink2,sink");
        assert_eq!(kept.map(|file| text(&dir, file)), before);
    }
}

#[test]
fn an_added_node_gets_the_common_settings_and_is_in_every_list() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    init(&dir, "--node a=one --node b=two").ok();
    for (host, budget) in [("one", 1_u64 << 32), ("two", 1 << 33)] {
        let file = format!("{host}/node.toml");
        edit(&dir, "/^expect/d; /^.http/a availability_public = true", &file);
        let more = format!("[log]\naccess_sample = 7\n[memory]\nbudget_bytes = {budget}\n");
        fs::write(dir.join(&file), text(&dir, &file) + &more).expect("a file");
    }
    init(&dir, "--add-node b=three --copy-settings").ok();
    let mut print = Command::new(binary());
    print.args(["serve", "--print-config", "--config"]);
    let settings = run(print.arg(dir.join("three/node.toml")));
    for line in [
        "availability_public = true",
        "access_sample = 7",
        "budget_bytes = 0",
        r#"advertise = "three:7500""#,
        r#"dc = "b""#,
    ] {
        assert!(settings.ok().contains(&format!("\n{line}")), "{line}");
    }
    assert!(text(&dir, "one/node.toml").contains(r#""two:7500", "three:7500"]"#));
    assert!(text(&dir, "two/archive.env").contains("two:7400,https://three:7400\n"));
    let admin = text(&dir, "admin.env");
    assert!(
        admin.contains("https://three:7400'\n") && admin.ends_with("machines='one two three'\n")
    );

    // A script for 0.4.0 adds the settings itself, so they must not be there yet.
    let plain = init(&dir, "--add-node a=four");
    plain.ok();
    let added = text(&dir, "four/node.toml");
    for line in ["availability_public = true", "[log]"] {
        assert!(!added.contains(line), "{added}");
        assert!(plain.stderr.contains(line), "{plain}");
    }
}

#[test]
fn init_warns_if_a_witness_cannot_make_up_for_every_site() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    for (flags, weak_site) in [
        ("--node a=one --node b=two --node witness=three", None),
        ("--add-node b=four", Some("b")),
        ("--add-node a=five", None),
        ("--add-node a=learner", None),
        ("--remove-node two", Some("a")),
    ] {
        let done = init(&dir, flags);
        done.ok();
        let warning = done.stderr.split_once("the loss of data centre ");
        assert_eq!(warning.map(|(_, rest)| &rest[..1]), weak_site, "{done}");
    }
}

#[test]
fn the_archiver_is_on_a_witness_only_on_request() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    let created = init(&dir, "--node a=one --node b=two --node witness=three");
    assert!(!created.stderr.contains("warning"), "{created}");
    assert!(dir.join("two/archive.env").exists());
    let advice = "a witness cannot restore";
    assert!(init(&dir, "--archiver three").stderr.contains(advice));
    assert!(init(&dir, "--refresh").stderr.contains(advice));
    assert!(!init(&dir, "--archiver one").stderr.contains(advice));
}

/// `tests/data/init` has what releases wrote, without the keys, the tokens and the alerts. Releases
/// that wrote the same files share a folder, whose name is their range.
#[test]
fn a_directory_of_an_earlier_release_is_refreshed() {
    for (release, has_script) in [
        ("0.3.0", false),
        ("0.4.0", false),
        ("0.5.0", true),
        ("0.6.0-0.8.3", true),
        ("0.9.0-0.11.0", true),
        ("0.12.0", true),
    ] {
        let home = tempfile::tempdir().expect("a temporary directory");
        let dir = home.path().join("cluster");
        init(&dir, "--node a=10.0.0.1 --node b=10.1.0.2 --sink mysql://q@db/q").ok();
        add(&dir, "b", "10.1.0.3");
        let generated = [
            "install.sh",
            "prometheus/qiang-archiver.yml",
            "prometheus/qiang-sink.yml",
            "prometheus/qiang-alerts.yml",
            "prometheus/prometheus.yml",
            "10.1.0.2/archive.env",
            "10.1.0.2/sink.env",
        ];
        let fresh = generated.map(|file| text(&dir, file));
        fs::remove_dir_all(dir.join("replaced")).expect("a folder");
        for file in &generated[..3] {
            fs::remove_file(dir.join(file)).expect("a file");
        }
        fs::write(dir.join(generated[3]), "old alerts").expect("a file");
        let old = format!("{}/data/init/{release}/.", env!("CARGO_MANIFEST_DIR"));
        run(Command::new("cp").args(["-r", &old]).arg(&dir)).ok();

        let renewed = init(&dir, "--renew");
        assert_eq!(renewed.stderr.contains("--refresh"), !has_script);
        init(&dir, "--refresh").ok();
        assert_eq!(generated.map(|file| text(&dir, file)), fresh);
        let variables = "archiver='10.1.0.2'\nmachines='10.0.0.1 10.1.0.2 10.1.0.3'\n";
        assert!(text(&dir, "admin.env").ends_with(variables));
        assert_eq!(sink_names(&dir), "sink,");
        run(Command::new(dir.join("install.sh")).arg("--help")).ok();
        run(Command::new("grep").args(["-r", "old alerts"]).arg(dir.join("replaced"))).ok();
        assert_eq!(init(&dir, "--refresh").ok(), "");

        assert_eq!(add(&dir, "a", "10.0.0.2"), Some(4));
        init(&dir, "--remove-node 10.1.0.2").ok();
        init(&dir, "--archiver 10.1.0.3").ok();
        assert_eq!(naming(&dir, "10.1.0.2"), "");
        let founding = ["-rl", "^expect"];
        assert_eq!(run(Command::new("grep").args(founding).arg(dir.join("replaced"))).stdout, "");
    }
}

#[test]
fn a_unit_that_fails_does_not_keep_the_script_from_starting_the_next() {
    // The machine is the folder `$root`, and its archiver cannot start.
    let script = r#"
        export root=$1/machine
        ssh() { bash -c "${6//\/etc\//$root/}"; }
        systemctl() { [[ $1 == daemon-reload || $1 == cat || $2 == enable && $4 != qiang-archive ]]; }
        install() { if [[ $1 == -g ]]; then shift 2; fi; command install "$@"; }
        getent() { :; }
        sync() { :; }
        export -f ssh systemctl install getent sync
        mkdir -p "$root/qiang" && "$1/cluster/install.sh" spare
    "#;
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    init(&dir, "--node a=one --archiver spare --sink webhook").ok();
    edit(&dir, "/^expect/d", "one/node.toml");
    let mut bash = Command::new("bash");
    let done = run(bash.args(["-c", script, "bash"]).arg(home.path()));
    done.exits(1);
    for line in ["spare: enable qiang-sink", "failed: enable qiang-archive"] {
        assert!(done.stderr.contains(line), "{done}");
    }
}

#[test]
fn a_sink_that_an_older_package_cannot_run_is_started_after_the_upgrade() {
    // The machine is the folder `$root`, and its package lacks the unit `$missing`.
    let script = r#"
        export root=$1/machine missing=$2
        ssh() { bash -c "${6//\/etc\//$root/}"; }
        systemctl() { [[ $* != *is-* && $* != *$missing ]]; }
        install() { if [[ $1 == -g ]]; then shift 2; fi; command install "$@"; }
        getent() { :; }
        sync() { :; }
        export -f ssh systemctl install getent sync
        mkdir -p "$root/qiang" && "$1/cluster/install.sh" spare
    "#;
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    init(&dir, "--node a=one --archiver spare --sink mysql://q@db/q --sink webhook").ok();
    edit(&dir, "/^expect/d", "one/node.toml");
    let install_without = |unit: &str| {
        run(Command::new("bash").args(["-c", script, "bash"]).arg(home.path()).arg(unit))
    };

    install_without("qiang-sink2").fails_naming(1, &["without the unit qiang-sink2", "--package"]);
    let upgraded = install_without("nothing");
    upgraded.ok();
    assert!(upgraded.stderr.contains("spare: enable qiang-sink2"), "{upgraded}");
}

#[test]
fn the_script_makes_the_archiver_require_the_mount_of_its_directory() {
    // The machine's /etc is the folder `$root`.
    let script = r#"
        export root=$1/machine
        ssh() { bash -c "${6//\/etc\//$root/}"; }
        systemctl() { echo "$*" >>"$root/calls"; [[ $* != *is-* ]]; }
        install() { if [[ $1 == -g ]]; then shift 2; fi; command install "$@"; }
        getent() { :; }
        sync() { :; }
        export -f ssh systemctl install getent sync
        mkdir -p "$root/qiang" && "$1/cluster/install.sh" spare
    "#;
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    let machine = home.path().join("machine");
    init(&dir, "--node a=one --archiver spare").ok();
    edit(&dir, "/^expect/d", "one/node.toml");

    for (value, required) in [("/mnt/a", "/mnt/a"), ("'/mnt/100% b' ", "/mnt/100%% b")] {
        let assignment = format!("s|^ARCHIVE_DIRECTORY=.*|ARCHIVE_DIRECTORY={value}|");
        edit(&dir, &assignment, "spare/archive.env");
        run(Command::new("bash").args(["-c", script, "bash"]).arg(home.path())).ok();

        let drop_in = text(&machine, "systemd/system/qiang-archive.service.d/require-mount.conf");
        assert!(drop_in.ends_with(&format!("RequiresMountsFor=\"{required}\"\n")), "{drop_in}");
    }

    let calls = text(&machine, "calls");
    assert!(calls.contains("daemon-reload\n--quiet enable --now qiang-archive\n"), "{calls}");
}
