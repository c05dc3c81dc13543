//! Precedence and validation of settings from the file, the environment and flags. The tests pass
//! in the environment and never read the real one.

use std::collections::BTreeSet;
use std::path::Path;

use super::effective::is_setting;
use super::*;

fn file(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file
}

fn variables(given: &[(&str, &str)]) -> Vec<(String, String)> {
    given.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn load(
    text: &str,
    environment: &[(&str, &str)],
    flags: &[(&'static str, &'static str, &str)],
) -> Result<EffectiveConfig, NodeConfigError> {
    let file = file(text);
    let flags: Vec<FlagSetting> =
        flags.iter().map(|(flag, key, value)| (*flag, *key, (*value).to_owned())).collect();
    EffectiveConfig::load(Some(file.path()), variables(environment), &flags)
}

#[track_caller]
fn refused(result: Result<EffectiveConfig, NodeConfigError>, parts: &[&str]) {
    let error = result.map(|effective| effective.to_toml()).unwrap_err().to_string();
    for part in parts {
        assert!(error.contains(part), "{part:?} is not named: {error}");
    }
}

#[test]
fn no_input_gives_the_defaults() {
    let effective = EffectiveConfig::load(None, [], &[]).unwrap();
    assert_eq!(effective.config, NodeConfig::default());
    assert_eq!(effective.config.node_name(), "node-1");
    assert!(effective.config.threads() >= 1);
}

#[test]
fn connections_have_their_own_threads_unless_only_one_is_configured() {
    let threads = |threads: &str| {
        let text = format!("[runtime]\nthreads = {threads}\n");
        let config = load(&text, &[], &[]).unwrap().config;
        config.connection_threads()
    };
    assert_eq!([threads("1"), threads("2"), threads("16")], [0, 2, 16]);
}

#[test]
fn saved_settings_may_have_the_former_keys_only_with_their_defaults() {
    let saved = load("[http]\nclient_tokens = \"\"\n[storage]\nlogs = 0\n", &[], &[]).unwrap();
    assert_eq!(saved.config, NodeConfig::default());
    assert!(saved.given().is_empty());

    let with_tokens = "[storage]\nlogs = 0\n[http]\nclient_tokens = \"@/etc/qiang/clients\"\n";
    refused(load(with_tokens, &[], &[]), &["line 4", "unknown field `client_tokens`"]);
    refused(load("[storage]\nlogs = 4\n", &[], &[]), &["line 2", "unknown field `logs`"]);
    let variable = "QIANG_HTTP__CLIENT_TOKENS";
    refused(load("", &[(variable, "@/etc/qiang/clients")], &[]), &[variable, "not a setting"]);
}

#[test]
fn a_flag_wins_over_a_variable_over_the_file_over_the_default() {
    let text =
        "[http]\nlisten = \"127.0.0.1:1\"\nconnections_max = 5\n[node]\ndc = \"file\"\nid = 3\n";
    let environment =
        [("QIANG_HTTP__LISTEN", "127.0.0.1:2"), ("QIANG_NODE__DC", "variable"), ("PATH", "/bin")];
    let flags = [("--listen", "http.listen", "127.0.0.1:3")];
    let config = load(text, &environment, &flags).unwrap().config;
    assert_eq!(config.http.listen.port(), 3, "the flag");
    assert_eq!(config.node.dc, "variable", "over the file");
    assert_eq!((config.node.id, config.http.connections_max), (3, 5), "the file");
    assert_eq!(config.peer, PeerSection::default(), "the default");
}

#[test]
fn unknown_keys_are_named() {
    refused(load("[http]\nlissten = \"127.0.0.1:1\"\n", &[], &[]), &["lissten"]);
    refused(load("[htpt]\nlisten = \"127.0.0.1:1\"\n", &[], &[]), &["htpt"]);
    refused(load("listen = \"127.0.0.1:1\"\n", &[], &[]), &["listen"]);
    refused(load("", &[("QIANG_HTTP__LISSTEN", "x")], &[]), &["QIANG_HTTP__LISSTEN"]);
    refused(
        load("", &[("QIANG_HTTP_LISTEN", "x")], &[]),
        &["QIANG_HTTP_LISTEN", "QIANG_HTTP__LISTEN"],
    );
    refused(
        load("", &[("QIANG_http__listen", "x")], &[]),
        &["QIANG_http__listen", "QIANG_HTTP__LISTEN"],
    );
}

#[test]
fn the_variables_of_kubernetes_services_are_ignored() {
    for service in ["QIANG", "QIANG_PEERS", "QIANG_HTTP", "QIANG_EU_1__SINK"] {
        for (suffix, value) in [
            ("SERVICE_HOST", "10.0.0.1"),
            ("SERVICE_PORT", "7400"),
            ("SERVICE_PORT_HTTP_API", "7400"),
            ("PORT", "tcp://10.0.0.1:7400"),
            ("PORT", "udp://[fd00::1]:53"),
            ("PORT_7400_TCP", "tcp://10.0.0.1:7400"),
            ("PORT_7400_TCP_PROTO", "tcp"),
            ("PORT_53_UDP_PORT", "53"),
            ("PORT_9_SCTP_ADDR", "10.0.0.1"),
        ] {
            let name = format!("{service}_{suffix}");
            let effective = load("", &[(&name, value)], &[]).expect(&name);
            assert_eq!(effective.config, NodeConfig::default());
        }
    }
}

#[test]
fn mistakes_that_resemble_the_variables_of_a_service_are_refused() {
    for (name, value) in [
        ("QIANG_PORT", "7400"),
        ("QIANG_HTTP_PORT", "7400"),
        ("QIANG_HTTP__PORT", "tcp://0.0.0.0:7400"),
        ("QIANG_PEER__SERVICE_HOST", "10.0.0.1"),
        ("QIANG_PORT_HTTP", "7400"),
        ("QIANG_SERVICE", "qiang"),
    ] {
        refused(load("", &[(name, value)], &[]), &[name]);
    }
}

#[test]
fn cli_and_test_variables_are_not_settings() {
    let environment = [
        ("QIANG_SERVER", "x"),
        ("QIANG_TOKEN", "x"),
        ("QIANG_CA", "x"),
        ("QIANG_CACHE_DIR", "x"),
        ("QIANG_BINARY", "x"),
    ];
    assert_eq!(load("", &environment, &[]).unwrap().config, NodeConfig::default());
}

#[test]
fn values_of_the_wrong_type_are_named_with_their_origin() {
    refused(load("[http]\nlisten = 5\n", &[], &[]), &["listen"]);
    refused(load("[http]\nconnections_max = -1\n", &[], &[]), &["connections_max"]);
    refused(load("[http\n", &[], &[]), &["line 1"]);
    refused(
        load("", &[("QIANG_NODE__ID", "one")], &[]),
        &["QIANG_NODE__ID", "one", "whole number"],
    );
    refused(
        load("", &[("QIANG_HTTP__CONNECTIONS_MAX", "-1")], &[]),
        &["QIANG_HTTP__CONNECTIONS_MAX", "-1"],
    );
    refused(load("", &[("QIANG_LOG__FORMAT", "xml")], &[]), &["QIANG_LOG__FORMAT", "xml"]);
    refused(load("", &[], &[("--listen", "http.listen", "nowhere")]), &["--listen", "nowhere"]);
}

#[test]
fn values_that_cannot_be_used_are_named_with_their_origin() {
    refused(load("[node]\nid = 0\n", &[], &[]), &["node.id"]);
    refused(load("[node]\ndc = \"a b\"\n", &[], &[]), &["node.dc"]);
    refused(load("[node]\nname = \"a/b\"\n", &[], &[]), &["node.name"]);
    refused(load("[node]\ndata_dir = \"\"\n", &[], &[]), &["node.data_dir"]);
    refused(
        load("", &[], &[("--listen", "http.listen", "0.0.0.0:1")]),
        &["0.0.0.0:1", "--listen", "loopback"],
    );
    refused(
        load("[peer]\nlisten = \"127.0.0.1:7400\"\n", &[], &[]),
        &["peer.listen", "http.listen"],
    );
    refused(
        load("[runtime]\nshard_threads = 17\n", &[], &[]),
        &["runtime.shard_threads", "1 to 16"],
    );
    refused(load("[memory]\nbudget_bytes = 480\n", &[], &[]), &["memory.budget_bytes", "at least"]);
    refused(load("[storage]\nmemtable_bytes = 1\n", &[], &[]), &["storage.memtable_bytes"]);
    refused(load("[http]\nrequest_timeout_ms = 0\n", &[], &[]), &["http.request_timeout_ms"]);
    refused(
        load("", &[("QIANG_LOG__LEVEL", "loud=very")], &[]),
        &["log.level", "QIANG_LOG__LEVEL"],
    );
}

#[test]
fn tokens_allow_any_address_and_survive_later_overrides() {
    const TOKEN: &str = "0123456789abcdef0123456789abcdef";
    let text = format!("[http]\nadmin_tokens = [\"{TOKEN}\"]\n");
    let flags = [("--listen", "http.listen", "0.0.0.0:1")];
    let environment = [("QIANG_PEER__LISTEN", "10.0.0.1:2")];
    let effective = load(&text, &environment, &flags).unwrap();
    let config = &effective.config;
    assert_eq!(config.http.admin_tokens.load().unwrap(), [TOKEN]);
    assert_eq!(config.http_address(), "10.0.0.1:1");
    // The printed settings have a placeholder for each token. Loading them must fail, rather than
    // start a node without tokens.
    let printed = effective.to_toml();
    assert!(!printed.contains(TOKEN), "{printed}");
    refused(load(&printed, &[], &[]), &["http.admin_tokens", "<hidden>"]);
}

#[test]
fn token_errors_do_not_reveal_tokens() {
    let secret = "0123456789 secret";
    let assert_error = |result: Result<EffectiveConfig, NodeConfigError>, parts: &[&str]| {
        assert!(!result.as_ref().unwrap_err().to_string().contains(secret));
        refused(result, parts);
    };
    let variable = [("QIANG_HTTP__ADMIN_TOKENS", secret)];
    assert_error(load("", &variable, &[]), &["http.admin_tokens", "QIANG_HTTP__ADMIN_TOKENS"]);
    for wrong in ["client_tokens = \"S\"", "admin_tokens = [\n\"S=\" 1]"] {
        let text = format!("[http]\n{}\n", wrong.replace('S', secret));
        assert_error(load(&text, &[], &[]), &["line "]);
    }
}

#[test]
fn availability_settings_are_validated() {
    let list = "[http]\navailability_origins = [\"https://a.example\", \"https://b.example\"]\n";
    let key = "QIANG_HTTP__AVAILABILITY_ORIGINS";
    let variable = [(key, "https://a.example, https://b.example")];
    assert_eq!(load(list, &[], &[]).unwrap().config, load("", &variable, &[]).unwrap().config);
    refused(load("", &[(key, "a.example")], &[]), &[key, "not an origin"]);
    let key = "QIANG_HTTP__AVAILABILITY_PUBLIC";
    refused(load("", &[(key, "yes")], &[]), &[key, "true or false"]);
    let key = "QIANG_HTTP__AVAILABILITY_PREVIEW_MS";
    let file = "[http]\navailability_preview_ms = 0\n";
    let from_file = load(file, &[], &[]).unwrap().config.http;
    assert_eq!(from_file.availability_preview_ms.0, Some(0));
    assert_eq!(load("", &[(key, "0")], &[]).unwrap().config.http, from_file);
    for wrong in ["-1", "soon", "9223372036854775808"] {
        refused(load("", &[(key, wrong)], &[]), &[key, "whole number"]);
    }
}

#[test]
fn every_duration_and_size_takes_a_unit_in_the_file_and_in_a_variable() {
    let mut checked = 0;
    for (section, docs) in &SECTIONS {
        for (field, _) in docs.fields {
            let (text, number) = match field {
                _ if field.contains("_ms") => ("2s", 2000),
                _ if field.contains("_bytes") => ("32MiB", 32 << 20),
                _ => continue,
            };
            // A memory budget of 32 MiB is too small.
            let (text, number) = match *section {
                "memory" => ("8GiB", 8_i64 << 30),
                _ => (text, number),
            };
            let variable = format!("QIANG_{section}__{field}").to_ascii_uppercase();
            let in_file = load(&format!("[{section}]\n{field} = {text:?}"), &[], &[]);
            for effective in [in_file, load("", &[(&variable, text)], &[])] {
                let table = effective.unwrap().config.to_table();
                assert_eq!(table[*section][*field], number.into(), "{field}");
            }
            let wrong = load(&format!("[{section}]\n{field} = \"2x\""), &[], &[]);
            refused(wrong, &["line 2", "such as"]);
            checked += 1;
        }
    }
    assert!(checked >= 12, "{checked}");
}

#[test]
fn tls_files_must_be_set_together() {
    let certificate = "[http]\ntls_certificate = \"/a.pem\"\n";
    refused(load(certificate, &[], &[]), &["http.tls_key", "both"]);
    let authority = "[peer]\ntls_authority = \"/a.pem\"\n";
    refused(load(authority, &[], &[]), &["peer.tls_certificate", "three"]);
}

#[test]
fn a_missing_file_is_named() {
    let missing = EffectiveConfig::load(Some(Path::new("/nonexistent/node.toml")), [], &[]);
    refused(missing, &["/nonexistent/node.toml"]);
}

#[test]
fn printed_settings_load_to_the_same_values() {
    let text = "[node]\nid = 3\ndata_dir = \"/x \\\"y\\\"\"\n[log]\nformat = \"json\"\n";
    let effective = load(text, &[("QIANG_RUNTIME__THREADS", "2")], &[]).unwrap();
    let printed = effective.to_toml();
    assert!(printed.contains("QIANG_RUNTIME__THREADS"), "the origin is told: {printed}");
    assert_eq!(load(&printed, &[], &[]).unwrap().config, effective.config);
}

#[test]
fn every_setting_is_documented_and_can_be_set_by_its_variable() {
    let table = NodeConfig::default().to_table();
    for (section, fields) in &table {
        for (field, value) in fields.as_table().unwrap() {
            assert!(is_setting(&format!("{section}.{field}")), "{section}.{field}");
            let name = format!("QIANG_{section}__{field}").to_ascii_uppercase();
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let loaded = EffectiveConfig::load(None, [(name.clone(), text)], &[]);
            assert_eq!(loaded.unwrap().config, NodeConfig::default(), "{name}");
        }
    }
    let documented: usize = SECTIONS.iter().map(|(_, docs)| docs.fields.len()).sum();
    let existing: usize =
        table.values().map(|fields| fields.as_table().map_or(0, toml::Table::len)).sum();
    assert_eq!(documented, existing);
}

#[test]
fn the_documented_file_is_the_defaults_as_printed() {
    let printed = EffectiveConfig::load(None, [], &[]).unwrap().to_toml();
    let documented = include_str!("../../../../../docs/node.toml");
    assert_eq!(documented, printed, "write it again: qiang serve --print-config > docs/node.toml");
}

#[test]
fn the_manual_lists_the_settings_that_each_release_rejects() {
    let names = |table: toml::Table| {
        let fields = table.into_iter().flat_map(|(section, fields)| {
            let names = fields.as_table().unwrap().clone();
            names.into_iter().map(move |(name, _)| format!("{section}.{name}"))
        });
        fields.collect::<BTreeSet<_>>()
    };
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let read = |path: &str| std::fs::read_to_string(root.join(path)).unwrap();
    let manual = read("docs/operations/upgrade.md") + &read("docs/reference/older-releases.md");

    // The first and the last of the releases with the same settings, newest first. The first one
    // has the file, and the last one has the row.
    let same_settings = [
        ("30a682a", "0a7039a"),
        ("5ed098e", "5ed098e"),
        ("3429df9", "a024ef1"),
        ("66c8744", "66c8744"),
        ("29ca5d2", "29ca5d2"),
        ("5f2d23d", "5f2d23d"),
        ("b78fc2d", "b78fc2d"),
    ];

    // A row also applies to all earlier releases.
    let mut listed = BTreeSet::new();
    for (first, last) in same_settings {
        let released = read(&format!("tests/upgrade/settings-{first}.toml"));
        load(&released, &[], &[]).expect("released settings still work");
        let newer = &names(NodeConfig::default().to_table()) - &names(released.parse().unwrap());

        let cell = format!("| {last} | ");
        let row = manual.lines().rfind(|line| line.contains(&cell));
        listed.extend(row.expect("a row").split('`').skip(1).step_by(2).map(str::to_owned));
        assert_eq!(listed, newer, "{last}");
    }
}

#[test]
fn the_file_overrides_the_default_data_directory_unless_that_holds_data() {
    let volume = tempfile::tempdir().unwrap();
    let default = volume.path().to_str().unwrap();
    let image = [("QIANG_DEFAULT_DATA_DIR", default)];
    let data_dir = |text: &str| load(text, &image, &[]).unwrap().config.node.data_dir;
    let elsewhere = "[node]\ndata_dir = '/data/node'";
    assert_eq!(data_dir(""), volume.path());
    assert_eq!(data_dir(elsewhere).to_str(), Some("/data/node"));

    std::fs::write(volume.path().join("identity.json"), "{}").unwrap();
    refused(load(elsewhere, &image, &[]), &["/data/node", default]);
    assert_eq!(data_dir(&format!("[node]\ndata_dir = '{default}/.'")), volume.path());
    let flag = [("--data-dir", "node.data_dir", "/restored")];
    load(elsewhere, &image, &flag).unwrap();
}

#[test]
fn a_setting_that_overrides_another_value_in_the_file_is_a_warning() {
    let text = "[node]\nid = 2\ndc = 'a'\nname = 'one'";
    let environment = [("QIANG_NODE__ID", "2"), ("QIANG_NODE__NAME", "two")];
    let effective = load(text, &environment, &[("--dc", "node.dc", "b")]).unwrap();
    let warnings = effective.override_warnings().join("\n");
    assert_eq!(warnings.lines().count(), 2, "{warnings}");
    assert!(warnings.contains("node.dc") && warnings.contains("the flag --dc"));
    assert!(warnings.contains("node.name") && warnings.contains("QIANG_NODE__NAME"));
}
