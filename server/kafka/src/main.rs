//! The Kafka producer behind `qiang sink kafka`, built on librdkafka.
//!
//! `qiang` starts this program and exchanges JSON lines with it. `qiang` first sends its
//! checkpoint, and this program responds with the position found in the topic. `qiang` then sends
//! flows or changes, followed by an empty line. This program responds to that line once the brokers
//! have acknowledged all messages. It stores nothing.
//!
//! Invariant: the flows of a shard go to one partition, in order. So do the changes of a lane.
//! `qiang` assigns each change to a lane by a hash of its order id or promotion id.

mod message;
mod state;

use std::collections::BTreeMap;
use std::io::{BufRead, Write};
use std::process::ExitCode;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::client::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message;
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use rustix::process::{Signal, getppid, set_parent_process_death_signal};

use crate::message::Outgoing;
use crate::state::{State, recover_position};

/// The delay before retrying when the producer's queue is full.
const FULL_PAUSE: Duration = Duration::from_millis(10);

/// How often a blocked flush stops to check for delivery failures.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Producer settings that override the user's. They ensure that messages are delivered in order and
/// once, never time out, and are acknowledged by all in-sync replicas. Each setting is listed with
/// its aliases. librdkafka applies settings in no particular order, so a user's alias could
/// otherwise win.
const REQUIRED_SETTINGS: [(&[&str], &str); 5] = [
    (&["enable.idempotence"], "true"),
    (&["enable.gapless.guarantee"], "true"),
    (&["acks", "request.required.acks"], "all"),
    (&["message.timeout.ms", "delivery.timeout.ms"], "0"),
    // With several requests in flight, a later request could overtake a temporarily refused one.
    // The retry would then arrive out of order, and look like a duplicate sent after a restart.
    (&["max.in.flight.requests.per.connection", "max.in.flight"], "1"),
];

/// The delivery results, shared with librdkafka's callbacks.
#[derive(Clone, Default)]
struct Deliveries(Arc<Mutex<Delivered>>);

#[derive(Default)]
struct Delivered {
    /// The offset after the last message of each partition.
    offsets: BTreeMap<i32, i64>,
    failure: Option<String>,
}

impl Deliveries {
    fn get(&self) -> MutexGuard<'_, Delivered> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check(&self) -> Result<(), String> {
        let failure = self.get().failure.clone();
        failure.map_or(Ok(()), |why| Err(format!("the brokers refuse the flows: {why}")))
    }
}

impl ClientContext for Deliveries {
    fn log(&self, level: RDKafkaLogLevel, _: &str, message: &str) {
        // Suppress the warning that this setting is experimental.
        let is_expected = message.contains("enable.gapless.guarantee");
        if level as i32 <= RDKafkaLogLevel::Warning as i32 && !is_expected {
            eprintln!("kafka: {message}");
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        match error.rdkafka_error_code() {
            // Errors that retries cannot fix.
            Some(
                RDKafkaErrorCode::Fatal
                | RDKafkaErrorCode::Authentication
                | RDKafkaErrorCode::TopicAuthorizationFailed,
            ) => {
                let failure = || format!("{error}: {reason}");
                self.get().failure.get_or_insert_with(failure);
            }
            _ => eprintln!("kafka: {reason}"),
        }
    }
}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let mut delivered = self.get();
        match result {
            Ok(message) => {
                let next = message.offset() + 1;
                let offset = delivered.offsets.entry(message.partition()).or_default();
                *offset = next.max(*offset);
            }
            Err((error, _)) => {
                let failure = || error.to_string();
                delivered.failure.get_or_insert_with(failure);
            }
        }
    }
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::FAILURE
        }
    }
}

/// Runs `qiang-sink-kafka TOPIC BROKERS [FILE]`. `FILE` contains librdkafka settings, with one
/// `NAME=VALUE` per line.
fn run() -> Result<(), String> {
    exit_with_parent()?;

    let mut arguments = std::env::args().skip(1);
    let mut next = |what: &str| {
        let missing =
            || format!("{what} is missing: this program is started by `qiang sink kafka`");
        arguments.next().ok_or_else(missing)
    };

    let topic = next("the topic")?;
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", next("the list of brokers")?);
    if let Some(path) = arguments.next() {
        read_settings(&path, &mut config)?;
    }

    let mut lines = std::io::stdin().lock().lines();
    let mut read = || lines.next().transpose().map_err(|error| error.to_string());
    let Some(first) = read()? else {
        return Ok(());
    };

    // The first line is the checkpoint. Respond with the position that the topic has reached.
    let checkpoint: State = serde_json::from_str(&first).map_err(|error| error.to_string())?;
    let (mut state, partitions) = recover_position(&config, &topic, checkpoint)?;
    respond(&state)?;

    require_settings(&mut config);
    let deliveries = Deliveries::default();
    let producer: ThreadedProducer<Deliveries> =
        config.create_with_context(deliveries.clone()).map_err(creation_error)?;

    while let Some(line) = read()? {
        if !line.is_empty() {
            send(&producer, &state, &topic, partitions, &line)?;
            continue;
        }

        // An empty line asks for a response once the brokers have acknowledged every message.
        while producer.flush(FLUSH_TIMEOUT).is_err() {
            deliveries.check()?;
        }
        deliveries.check()?;
        state.offsets.append(&mut deliveries.get().offsets);
        respond(&state)?;
    }

    // Exit without flushing: `qiang` has exited, and the next sink finds its position in the topic.
    std::process::exit(0)
}

/// Asks the kernel to kill this process when its parent exits for any reason. That is safe, because
/// a restarted sink finds its position in the topic.
fn exit_with_parent() -> Result<(), String> {
    let parent = getppid();
    set_parent_process_death_signal(Some(Signal::KILL)).map_err(|error| error.to_string())?;
    if getppid() == parent { Ok(()) } else { Err("the parent process has exited".to_owned()) }
}

fn require_settings(config: &mut ClientConfig) {
    for (names, value) in REQUIRED_SETTINGS {
        for name in names {
            config.set(*name, value);
            // librdkafka also accepts topic settings with the prefix `topic.`, so remove that form.
            config.remove(&format!("topic.{name}"));
        }
    }
}

fn read_settings(path: &str, config: &mut ClientConfig) -> Result<(), String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    for line in
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        // Do not quote the line in the error: it may contain a password.
        let (name, value) =
            line.split_once('=').ok_or_else(|| format!("{path}: a line is not NAME=VALUE"))?;
        config.set(name.trim(), value.trim());
    }
    Ok(())
}

/// Why a client cannot be created. The library's own message quotes the value of a rejected
/// setting, which is a password if the name of `sasl.password` is misspelt.
fn creation_error(error: KafkaError) -> String {
    match error {
        KafkaError::ClientConfig(_, why, name, _) => format!("cannot set {name}: {why}"),
        error => error.to_string(),
    }
}

fn respond(state: &State) -> Result<(), String> {
    let text = serde_json::to_string(state).map_err(|error| error.to_string())?;
    let mut out = std::io::stdout().lock();
    writeln!(out, "{text}").and_then(|()| out.flush()).map_err(|error| error.to_string())
}

fn send(
    producer: &ThreadedProducer<Deliveries>,
    state: &State,
    topic: &str,
    partitions: i32,
    line: &str,
) -> Result<(), String> {
    let message = Outgoing::parse(line)?;
    let key = message.key();
    let mut record = BaseRecord::to(topic)
        .key(&*key)
        .partition(i32::from(message.lane) % partitions)
        .payload(message.payload)
        .headers(message.headers(state));

    loop {
        record = match producer.send(record) {
            Ok(()) => return Ok(()),
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), unsent)) => unsent,
            Err((error, _)) => return Err(format!("{} cannot be sent: {error}", message.name())),
        };
        producer.context().check()?;
        std::thread::sleep(FULL_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_does_not_override_a_required_setting() {
        let mut config = ClientConfig::new();
        config.set("delivery.timeout.ms", "1000");
        require_settings(&mut config);
        assert_eq!(config.get("delivery.timeout.ms"), Some("0"));
    }

    #[test]
    fn no_two_erasures_share_a_key() {
        let key = |cursor: u8| {
            let line = format!(r#"0 {{"cursor":"{cursor}","at":"","type":"buyer.erased"}}"#);
            Outgoing::parse(&line).unwrap().key().into_owned()
        };
        assert_ne!(key(1), key(2));
    }
}
