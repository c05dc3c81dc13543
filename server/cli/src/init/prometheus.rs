//! The folder `prometheus`.
//!
//! Invariant: every address is in a target file. So `prometheus.yml`, which the operator may have
//! merged into another file, stays the same when a machine changes or a sink is added.

use std::path::{Path, PathBuf};

use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;

use super::files::{NewFiles, read};
use super::machine::Host;
use super::settings::{ARCHIVER_METRICS_PORT, HTTP_PORT};
use super::sinks::{SLOTS, Sink};

pub(super) const FOLDER: &str = "prometheus";

const CONFIGURATION: &str = "prometheus/prometheus.yml";

const ALERTS: &str = include_str!("../../../../deploy/prometheus/alerts.yml");

const NODES_JOB: &str = "\
# Scrapes every process of one qiang cluster. The alerts depend on the names of the jobs.
rule_files: [qiang-alerts.yml]

scrape_configs:
  - job_name: qiang
    scrape_interval: 5s
    scheme: https
    tls_config: {ca_file: qiang-authority.pem}
    authorization: {credentials_file: qiang.token}
    file_sd_configs:
      - files: [qiang-node-*.yml]
";

fn job(name: &str) -> String {
    format!(
        "  - job_name: {name}\n    scrape_interval: 5s\n    file_sd_configs:\n      - files: [qiang-{name}.yml]\n"
    )
}

/// A job as versions up to 0.4.0 wrote it.
fn static_job(name: &str, address: &str) -> String {
    format!(
        "  - job_name: {name}\n    scrape_interval: 5s\n    static_configs:\n      - targets: [{address:?}]\n"
    )
}

fn target(address: &str) -> String {
    format!("- targets: [{address:?}]\n")
}

pub(super) fn add_configuration(files: &mut NewFiles) {
    files.add(CONFIGURATION, [NODES_JOB, &job("archiver"), &job("sink")].concat());
}

pub(super) fn add_alerts(files: &mut NewFiles) {
    files.add(format!("{FOLDER}/qiang-alerts.yml"), ALERTS);
}

pub(super) fn node_file(node: &Host) -> PathBuf {
    format!("{FOLDER}/qiang-node-{node}.yml").into()
}

pub(super) fn add_node(files: &mut NewFiles, node: &Host) {
    files.add(node_file(node), target(&node.with_port(HTTP_PORT)));
}

/// Adds the targets of the archiver and the sinks on `host`.
pub(super) fn add_readers(files: &mut NewFiles, host: &Host, sinks: &[Sink]) {
    let archiver = target(&host.with_port(ARCHIVER_METRICS_PORT));
    files.add(format!("{FOLDER}/qiang-archiver.yml"), archiver);

    if !sinks.is_empty() {
        let targets = sinks.iter().map(|sink| target(&host.with_port(sink.slot.metrics_port)));
        files.add(format!("{FOLDER}/qiang-sink.yml"), targets.collect::<String>());
    }
}

/// Makes an older `prometheus.yml`, which names `host` itself, read the target files instead.
pub(super) fn convert(files: &mut NewFiles, dir: &Path, host: &Host) -> Result<(), Failure> {
    let path = dir.join(CONFIGURATION);
    if !path.exists() {
        add_configuration(files);
        return Ok(());
    }

    let archiver = static_job("archiver", &host.with_port(ARCHIVER_METRICS_PORT));
    let sink = static_job("sink", &host.with_port(SLOTS[0].metrics_port));
    let text = read(&path)?.replace(&sink, &job("sink"));
    let mut jobs = job("archiver");
    if !text.contains("job_name: sink\n") {
        jobs += &job("sink");
    }
    let text = text.replace(&archiver, &jobs);

    for name in ["archiver", "sink"] {
        if !text.contains(&format!("qiang-{name}.yml")) {
            print_stderr(format_args!(
                "warning: {} does not follow the {name} to another machine. Give it this job:\n{}",
                path.display(),
                job(name).trim_end()
            ));
        }
    }

    files.add(CONFIGURATION, text);
    Ok(())
}
