//! `qiang config`: reads and changes the cluster configuration, and validates a node's
//! configuration file. A change to the cluster configuration reaches every node within a second.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use jiff::SignedDuration;
use qiang_api::cluster_config::RETENTION_MS_MIN;
use qiang_api::units;
use qiang_consumers::client::{Client, ClientResponse};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{cell, pairs, print_stderr};
use qiang_node::serve;
use qiang_node::settings::node_config::{self, EffectiveConfig};
use serde_json::{Map, Value, json};

use super::cells::field_cell;
use super::machine::setting_variables;
use super::output::Output;
use super::values::{Prompt, TimeArg, read_json};

/// Each retention, and the data that it keeps.
const RETENTIONS: [(&str, &str); 2] =
    [("order_retention_ms", "Closed orders"), ("flow_retention_ms", "Flows")];

#[derive(Debug, Subcommand)]
#[command(
    after_help = "Example:\n  qiang config get\n  qiang config set grab_concurrency=2000 degraded=true\n  \
    qiang config check node.toml"
)]
pub(crate) enum ConfigCommand {
    /// Show the cluster's configuration
    #[command(after_help = "Example:\n  qiang config get")]
    Get,
    /// Change the cluster's configuration
    #[command(
        after_help = "Example:\n  qiang config set degraded=true\n  qiang config set expiry_held_until=+30m\n  \
        qiang config set rate.window_ms=1s rate.attempts=60000\n  qiang config set --file config.json\n\n\
        Values are parsed as JSON; anything else is a string. Other fields keep their values. If another \
        client changed the configuration in the meantime, nothing is changed and the exit code is 1.\n\
        A duration takes a unit, as in flow_retention_ms=7d. A shorter retention needs confirmation.\n\
        The field channels also accepts names separated by commas. The field expiry_held_until accepts a time, \
        or a time from now such as +30m; null ends the hold."
    )]
    Set(SetArgs),
    /// Show earlier versions
    #[command(after_help = "Example:\n  qiang config history")]
    History,
    /// Roll back to an earlier version
    #[command(after_help = "Example:\n  qiang config rollback 3 --yes")]
    Rollback(RollbackArgs),
    /// Check a node's TOML file without starting anything
    #[command(after_help = "Example:\n  qiang config check node.toml")]
    Check(CheckArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// A field and its value; write nested fields with a dot, as in rate.attempts
    #[arg(value_name = "FIELD=VALUE", required_unless_present = "file", conflicts_with = "file")]
    settings: Vec<SettingArg>,
    /// Read the fields to change from this JSON file; - for stdin
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Apply the change only if this is the current version
    #[arg(long, value_name = "VERSION")]
    version: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    /// The version, as listed by `qiang config history`
    #[arg(value_name = "VERSION")]
    version: u64,
}

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// The node's configuration file
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// A `field=value` argument.
#[derive(Debug, Clone, PartialEq)]
struct SettingArg {
    path: Vec<String>,
    value: Value,
}

impl std::str::FromStr for SettingArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (path, value) =
            text.split_once('=').ok_or("write FIELD=VALUE, such as degraded=true")?;
        let path: Vec<String> = path.split('.').map(str::to_owned).collect();
        if path.iter().any(String::is_empty) {
            return Err(
                "the field name is missing: write FIELD=VALUE, such as degraded=true".to_owned()
            );
        }

        let value = serde_json::from_str(value).unwrap_or_else(|_| json!(value));
        let value = match value {
            Value::String(names) if path == ["channels"] => {
                names.split_terminator(',').map(str::trim).collect()
            }
            Value::String(time) if path == ["expiry_held_until"] => {
                time.parse::<TimeArg>()?.to_json()
            }
            Value::String(duration) if path.iter().any(|name| units::is_in("ms", name)) => {
                units::milliseconds(&duration)?.into()
            }
            value => value,
        };
        Ok(Self { path, value })
    }
}

/// `check` creates no `client`, because the node's user may be unable to read the operator's token.
pub(crate) async fn run(
    command: ConfigCommand,
    client: impl FnOnce() -> Result<Client, Failure>,
    prompt: Prompt,
    out: &mut Output,
) -> Result<(), Failure> {
    match command {
        ConfigCommand::Get => print(&client()?.get("/v1/config").await?, out),
        ConfigCommand::Set(args) => print(&set(args, &client()?, prompt).await?, out),
        ConfigCommand::History => history(&client()?.get("/v1/config/history").await?, out),
        ConfigCommand::Rollback(args) => print(&rollback(&args, &client()?, prompt).await?, out),
        ConfigCommand::Check(args) => check(&args, out),
    }
}

/// Reads the configuration, changes the given fields, and writes it back with compare-and-set on
/// its version. It reads first, because a nested field such as `rate.attempts` needs its siblings.
async fn set(args: SetArgs, client: &Client, prompt: Prompt) -> Result<ClientResponse, Failure> {
    let mut settings = match &args.file {
        Some(file) => settings_in(file)?,
        None => args.settings,
    };
    if let Some(version) = args.version {
        settings.push(SettingArg { path: vec!["version".to_owned()], value: json!(version) });
    }

    let current: Value = client.get("/v1/config").await?.json()?;
    let document = changed(&current, settings)?;
    if let Some(warning) = retention_warning(&current, &document) {
        prompt.confirm(&format!("{warning} Go ahead?"))?;
    }

    client.put("/v1/config", &document).await
}

/// Restores an earlier version, unless the configuration changes while the user decides.
async fn rollback(
    args: &RollbackArgs,
    client: &Client,
    prompt: Prompt,
) -> Result<ClientResponse, Failure> {
    let version = args.version;
    let current: Value = client.get("/v1/config").await?.json()?;
    let history: Value = client.get("/v1/config/history").await?.json()?;
    let mut versions = history["versions"].as_array().into_iter().flatten();
    let past = versions.find(|past| past["version"] == version);

    let question = format!("Roll back to version {version} of the configuration on every node?");
    match past.and_then(|past| retention_warning(&current, past)) {
        Some(warning) => prompt.confirm(&format!("{warning} {question}"))?,
        None => prompt.confirm(&question)?,
    }

    let body = json!({"version": version, "expected_version": current["version"]});
    client.post("/v1/config/rollback", Some(&body)).await
}

/// Names each retention that is shorter in `after`. The lengths are in words, because `6m` may have
/// been meant as months. A length that the node will refuse needs no warning.
fn retention_warning(before: &Value, after: &Value) -> Option<String> {
    let shortened = |(field, data): (&str, &str)| {
        // The API also accepts a whole number that is written as `6e4`.
        let [old_ms, new_ms] = [before[field].as_f64()?, after[field].as_f64()?];
        if !(RETENTION_MS_MIN as f64..old_ms).contains(&new_ms) {
            return None;
        }

        let [old, new] =
            [old_ms, new_ms].map(|ms| units::in_words(SignedDuration::from_millis(ms as i64)));
        Some(format!("{data} will be kept for {new} instead of {old}."))
    };

    let sentences: Vec<String> = RETENTIONS.into_iter().filter_map(shortened).collect();
    (!sentences.is_empty())
        .then(|| format!("{} Older ones are deleted permanently.", sentences.join(" ")))
}

/// Reads the top-level fields of a JSON file.
fn settings_in(file: &Path) -> Result<Vec<SettingArg>, Failure> {
    let mut document = read_json(file)?;
    convert_durations(&mut document)?;

    let Value::Object(fields) = document else {
        return Err(Failure::Usage("--file: expected a JSON object".to_owned()));
    };
    Ok(fields.into_iter().map(|(name, value)| SettingArg { path: vec![name], value }).collect())
}

/// Applies the settings to the configuration that a node has returned.
fn changed(current: &Value, settings: Vec<SettingArg>) -> Result<Value, Failure> {
    let mut document = current.clone();
    for SettingArg { path, value } in settings {
        put(&mut document, &path, value)?;
    }

    // The node may lag. Its outdated fields must not overwrite a later version.
    let (found, expected) = (&current["version"], &document["version"]);
    if expected.as_u64() > found.as_u64() {
        return Err(Failure::Refused(format!(
            "the node has version {found} of the configuration, not {expected}, so nothing was \
             changed: check the version with `qiang config get`"
        )));
    }
    Ok(document)
}

/// Replaces each duration that has a unit with its milliseconds, which the API takes.
fn convert_durations(document: &mut Value) -> Result<(), Failure> {
    for (name, value) in document.as_object_mut().into_iter().flatten() {
        match value {
            Value::String(duration) if units::is_in("ms", name) => {
                let invalid = |why| Failure::Usage(format!("{name}: {why}"));
                *value = units::milliseconds(duration).map_err(invalid)?.into();
            }
            _ => convert_durations(value)?,
        }
    }
    Ok(())
}

fn put(document: &mut Value, path: &[String], value: Value) -> Result<(), Failure> {
    let mut target = document;
    for name in path {
        if target.is_null() {
            *target = Value::Object(Map::new());
        }

        let Some(fields) = target.as_object_mut() else {
            return Err(Failure::Usage(format!(
                "{}: cannot set {name} because its parent is not an object",
                path.join(".")
            )));
        };
        target = fields.entry(name.clone()).or_insert(Value::Null);
    }

    *target = value;
    Ok(())
}

fn print(response: &ClientResponse, out: &mut Output) -> Result<(), Failure> {
    if out.is_json() {
        return out.json(response.text()?);
    }
    out.members(&response.json()?, &["version"])
}

fn history(response: &ClientResponse, out: &mut Output) -> Result<(), Failure> {
    if out.is_json() {
        return out.json(response.text()?);
    }

    let page: Value = response.json()?;
    let versions = page["versions"].as_array();

    let row = |version: &Value| {
        let mut rest = version.clone();
        for name in ["version", "at"] {
            if let Some(fields) = rest.as_object_mut() {
                fields.remove(name);
            }
        }
        vec![cell(&version["version"]), field_cell("at", &version["at"]), pairs(&rest)]
    };

    let rows: Vec<_> = versions.into_iter().flatten().map(row).collect();
    out.table(&[">VERSION", "AT", "CONFIGURATION"], &rows)
}

/// Validates the file as `qiang serve` would, so variables override it.
fn check(args: &CheckArgs, out: &mut Output) -> Result<(), Failure> {
    let effective = EffectiveConfig::load(Some(&args.file), setting_variables(), &[])
        .map_err(|error| unusable(&error))?;
    let warnings =
        serve::check_files(&effective.config).map_err(|error| Failure::Usage(error.to_string()))?;
    for warning in effective.override_warnings().into_iter().chain(warnings) {
        print_stderr(format_args!("warning: {warning}"));
    }

    if out.is_json() {
        let report = json!({"file": args.file.display().to_string(), "ok": true, "config": effective.config});
        return out.json(&report.to_string());
    }
    out.text(&format!("{}: ok", args.file.display()))
}

/// Invalid settings are a usage error, whether they come from a file, a variable or a flag.
pub(crate) fn unusable(error: &node_config::NodeConfigError) -> Failure {
    Failure::Usage(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setting(text: &str) -> SettingArg {
        text.parse().unwrap()
    }

    #[test]
    fn values_are_json_or_else_strings() {
        assert_eq!(setting("degraded=true").value, json!(true));
        assert_eq!(setting("rate.window_ms=2s").value, json!(2000));
        assert_eq!(setting("outage_hold_ms_max=10m").value, json!(600_000));
        assert_eq!(setting("x=12").value, json!(12));
        assert_eq!(setting("x=abc=d").value, json!("abc=d"));
        assert_eq!(setting("x={\"a\":1}").value, json!({"a": 1}));
        assert_eq!(setting("rate.attempts=5").path, ["rate", "attempts"]);
        for wrong in ["", "x", "=1", "a..b=1"] {
            assert!(wrong.parse::<SettingArg>().is_err(), "{wrong:?} was accepted");
        }
    }

    #[test]
    fn channels_are_a_json_list_or_names_separated_by_commas() {
        for (text, names) in [
            ("channels=box-office", json!(["box-office"])),
            ("channels=box-office, kiosk", json!(["box-office", "kiosk"])),
            ("channels=[\"kiosk\"]", json!(["kiosk"])),
            ("channels=", json!([])),
        ] {
            assert_eq!(setting(text).value, names, "{text}");
        }
    }

    #[test]
    fn the_fields_of_an_outdated_read_are_not_sent_under_a_later_version() {
        let current = json!({"version": 3, "degraded": false});
        assert!(matches!(changed(&current, vec![setting("version=4")]), Err(Failure::Refused(_))));
        assert_eq!(changed(&current, vec![setting("version=3")]).unwrap(), current);
    }

    #[test]
    fn only_a_shorter_retention_gets_a_warning_with_its_length_in_words() {
        let current = json!({"order_retention_ms": 2_592_000_000_u64, "flow_retention_ms": 90_000});
        let warning =
            |text| retention_warning(&current, &changed(&current, vec![setting(text)]).unwrap());

        for (text, words) in [
            (
                "order_retention_ms=6m",
                "Closed orders will be kept for 6 minutes instead of 30 days.",
            ),
            ("order_retention_ms=25h", "for 1 day, 1 hour instead"),
            ("flow_retention_ms=6e4", "Flows will be kept for 1 minute instead of 1 minute, 30 s"),
        ] {
            let warning = warning(text).unwrap();
            assert!(warning.contains(words), "{warning}");
        }
        for text in [
            "degraded=true",
            "order_retention_ms=30d",
            "order_retention_ms=1e300",
            "order_retention_ms=-1e300",
            "order_retention_ms=5",
            "order_retention_ms=null",
        ] {
            assert_eq!(warning(text), None, "{text}");
        }
    }

    #[test]
    fn a_setting_changes_only_its_own_field() {
        let mut document =
            json!({"version": 3, "rate": {"attempts": 1, "window_ms": 2}, "default": null});
        put(&mut document, &setting("rate.attempts=5").path, json!(5)).unwrap();
        put(&mut document, &setting("default.a=1").path, json!(1)).unwrap();
        assert_eq!(
            document,
            json!({"version": 3, "rate": {"attempts": 5, "window_ms": 2}, "default": {"a": 1}})
        );
        assert!(put(&mut document, &setting("version.x=1").path, json!(1)).is_err());
    }
}
