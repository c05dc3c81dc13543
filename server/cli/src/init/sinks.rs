//! The sinks of a directory: at most one for a database, and one for a webhook.
//!
//! Invariant: a sink keeps its name. The name decides its unit and its working directory, and that
//! directory has a webhook's position. So the first sink is `sink`, whatever its kind.

use std::path::Path;

use qiang_consumers::program::Failure;

use super::files::read;
use super::machine::Host;

/// The destination of a webhook's sink. The operator adds the URL to the flags.
pub(crate) const WEBHOOK: &str = "webhook";

/// The place of one sink on a machine. The package has the unit `qiang-NAME` for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) name: &'static str,
    pub(super) metrics_port: u16,
}

pub(super) const SLOTS: [Slot; 2] =
    [Slot { name: "sink", metrics_port: 7410 }, Slot { name: "sink2", metrics_port: 7411 }];

impl Slot {
    pub(super) fn settings_file(self) -> String {
        format!("{}.env", self.name)
    }

    pub(super) fn token_file(self) -> String {
        format!("{}.token", self.name)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Database,
    Webhook,
}

#[derive(Debug, Clone)]
pub(crate) struct Sink {
    pub(super) slot: Slot,
    pub(super) destination: String,
}

impl Sink {
    /// `None` if the operator has given it another destination, such as Kafka.
    pub(super) fn kind(&self) -> Option<Kind> {
        kind_of(&self.destination)
    }

    /// A sentence that says what the operator must put into the settings of this new sink.
    pub(crate) fn advice(&self) -> String {
        let missing = match self.kind() {
            Some(Kind::Webhook) => "the webhook's URL and secret",
            _ => "the database password",
        };
        format!("Put {missing} into {}. ", self.slot.settings_file())
    }
}

fn kind_of(destination: &str) -> Option<Kind> {
    match destination {
        WEBHOOK => Some(Kind::Webhook),
        url if url.contains("://") => Some(Kind::Database),
        _ => None,
    }
}

/// The sinks in the folder of `host`.
pub(super) fn read_sinks(dir: &Path, host: &Host) -> Result<Vec<Sink>, Failure> {
    let mut sinks = Vec::new();
    for slot in SLOTS {
        let path = dir.join(host.to_string()).join(slot.settings_file());
        if path.exists() {
            sinks.push(Sink { slot, destination: destination_in(&read(&path)?).to_owned() });
        }
    }
    Ok(sinks)
}

/// As in systemd, the last assignment counts, and its value may be quoted.
fn destination_in(settings: &str) -> &str {
    let assignment = settings
        .lines()
        .filter_map(|line| line.split_once('='))
        .rfind(|(name, _)| name.trim() == "SINK_DESTINATION");
    assignment.map_or("", |(_, value)| value.trim().trim_matches(['\'', '"']))
}

/// Gives each of `destinations` a free slot beside the `present` sinks. A database goes first.
pub(super) fn place(
    dir: &Path,
    host: &Host,
    present: &[Sink],
    destinations: &[String],
) -> Result<Vec<Sink>, Failure> {
    let mut destinations = destinations.to_vec();
    destinations.sort_by_key(|destination| destination == WEBHOOK);

    let folder = dir.join(host.to_string());
    let mut free = SLOTS.into_iter().filter(|slot| present.iter().all(|sink| sink.slot != *slot));
    let mut added: Vec<Sink> = Vec::new();
    for destination in destinations {
        let is_same_kind = |sink: &&Sink| sink.kind() == kind_of(&destination);
        if let Some(sink) = present.iter().find(is_same_kind) {
            return Err(Failure::Usage(format!(
                "the cluster has a sink of this kind already. To change it, edit {}",
                folder.join(sink.slot.settings_file()).display()
            )));
        }
        if added.iter().any(|sink| is_same_kind(&sink)) {
            let why = "give --sink at most once for a database, and once for a webhook";
            return Err(Failure::Usage(why.to_owned()));
        }

        let slot = free.next().ok_or_else(|| {
            Failure::Usage(format!("{} has room for only two sinks", folder.display()))
        })?;
        added.push(Sink { slot, destination });
    }
    Ok(added)
}
