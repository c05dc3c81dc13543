//! The webhook sink. It posts one request per change or flow, with CloudEvents headers, signed
//! according to Standard Webhooks
//! (<https://github.com/standard-webhooks/standard-webhooks/blob/main/spec/standard-webhooks.md>).
//!
//! Invariant: the flows of a shard and the changes of a lane are delivered in order, one at a time.
//! With `--concurrency` above 1, a change may overtake the rejected changes of other orders and
//! promotions. Delivery is at least once. After a restart, requests since the last checkpoint are
//! resent with the same ids.

mod held_back;
mod refresh;
mod retry;

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{Method, Request, StatusCode, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use jiff::Timestamp;
use qiang_api::reply::cursor::Cursor;
use qiang_api::secret_file;
use ring::hmac;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

use self::held_back::{HeldBack, subject_of};
use self::refresh::Refresher;
use self::retry::{FailedAttempt, cause_of};
use super::FlowOptions;
use super::change_source::{Cursors, SinkSource};
use super::feed::Feed;
use super::flow::SinkFlow;
use super::progress::SinkProgress;
use super::state::StateFile;
use crate::client::{Client, trust};
use crate::program::Failure;
use crate::program::terminal::print_warning;
use qiang_api::units::duration_in;

/// The response timeout, within the range that the standard recommends.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// The initial and maximum retry backoff.
const RETRY_AFTER: Duration = Duration::from_secs(1);
const RETRY_AFTER_MAX: Duration = Duration::from_mins(10);

const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(500);

const SECRET_PREFIX: &str = "whsec_";

const SECRET_VARIABLE: &str = "QIANG_WEBHOOK_SECRET";

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  export QIANG_WEBHOOK_SECRET=whsec_$(openssl rand -base64 32)\n  \
    qiang sink webhook https://shop.example/qiang --feed changes --concurrency 8 --state webhook.json"
)]
pub struct WebhookOptions {
    /// The URL that every change or flow is posted to
    #[arg(value_name = "URL")]
    pub url: Uri,
    /// The checkpoint file, which stores the delivery position
    #[arg(long, value_name = "FILE")]
    pub state: PathBuf,
    /// Read secrets from this file, one per line, instead of `QIANG_WEBHOOK_SECRET`. With two
    /// secrets each request has both signatures, so you can rotate a secret without downtime
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// The dead-letter file, for flows that still fail after --give-up-after
    #[arg(long, value_name = "FILE", default_value = "undelivered.ndjson")]
    pub dead_letters: PathBuf,
    /// Stop retrying a flow after this time, and send the next one: minutes, or a duration such as
    /// 12h
    #[arg(long, value_name = "MINUTES", default_value = "1d")]
    #[arg(value_parser = |text: &str| duration_in(text, Duration::from_mins(1)))]
    pub give_up_after: Duration,
    /// PEM file with the CA certificates to trust for the URL; defaults to the system's trust store
    #[arg(long, value_name = "FILE")]
    pub webhook_ca: Option<PathBuf>,
    /// What to deliver. A checkpoint file belongs to one feed
    #[arg(long, value_enum, default_value_t)]
    pub feed: Feed,
    /// With --feed changes: the number of requests in flight, 1 to 16. With more than the default
    /// of 1, only the changes of the same order or promotion stay in order, so a rejected change
    /// does not delay other orders
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=16))]
    pub concurrency: Option<u16>,
    #[command(flatten)]
    pub flows: FlowOptions,
}

/// The result of a delivery task. An error is fatal.
type DeliveryResult = Result<(), Failure>;

/// What became of a flow or change.
enum Outcome {
    /// It was delivered, given up or filtered out.
    Done,
    HoldBack,
}

struct Webhook {
    http: legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    url: Uri,
    keys: Vec<hmac::Key>,
    history: String,
    feed: Feed,
    types: Vec<String>,
    give_up_after: Duration,
    dead_letters: PathBuf,
    refresher: Refresher,
    /// Every flow up to these positions is delivered, given up or held back.
    cursors: Mutex<Cursors>,
    held_back: HeldBack,
    /// Whether the changes of other orders may overtake a rejected one.
    may_hold_back: bool,
    /// Keeps the senders and the retries of held-back changes within `--concurrency`.
    in_flight: Semaphore,
    progress: Arc<SinkProgress>,
}

/// Sends flows until the future is dropped or a fatal error occurs.
pub(super) async fn run(
    options: WebhookOptions,
    client: Client,
    progress: Arc<SinkProgress>,
) -> DeliveryResult {
    let keys = keys(options.secret_file.as_ref())?;
    let (mut file, mut state) =
        StateFile::open(&options.state, &client, options.feed, &options.flows).await?;

    let (new_subjects, mut held_subjects) = mpsc::unbounded_channel();
    let concurrency = options.concurrency.map(usize::from);
    let hook = Arc::new(Webhook {
        http: http_client(options.webhook_ca.as_ref())?,
        url: options.url,
        keys,
        history: state.history.clone(),
        feed: options.feed,
        types: options.flows.types.clone(),
        give_up_after: options.give_up_after,
        dead_letters: options.dead_letters,
        refresher: Refresher {
            client: client.clone(),
            feed: options.feed,
            wanted: state.wanted(&options.flows),
            types: options.flows.types.clone(),
        },
        cursors: Mutex::new(state.cursors.clone()),
        held_back: HeldBack::new(new_subjects),
        may_hold_back: concurrency > Some(1),
        in_flight: Semaphore::new(concurrency.unwrap_or(Semaphore::MAX_PERMITS)),
        progress: progress.clone(),
    });

    // Each sender has its own reader, so a sender that is retrying does not delay the others.
    let mut senders = JoinSet::new();
    for cursors in
        cursors_by_sender(&state.cursors, options.feed, options.concurrency).into_values()
    {
        let source = SinkSource::begin(&client, &state, cursors, &options.flows, &progress);
        senders.spawn(hook.clone().send_all(source));
    }

    let mut checkpoint_ticks = interval(CHECKPOINT_INTERVAL);
    loop {
        let ended = tokio::select! {
            ended = senders.join_next() => ended.filter(|ended| !matches!(ended, Ok(Ok(())))),
            Some(subject) = held_subjects.recv() => {
                senders.spawn(hook.clone().send_held_back(subject));
                continue;
            }
            _ = checkpoint_ticks.tick() => None,
        };

        // Save the checkpoint. It stays before the held-back changes, so a restart sends them
        // again.
        state.cursors.clone_from(&hook.cursors());
        hook.held_back.rewind(&mut state.cursors);
        file.write(&state)?;
        hook.held_back.report(&progress);

        if let Some(ended) = ended {
            return ended.unwrap_or_else(|error| Err(Failure::Server(error.to_string())));
        }
    }
}

/// Divides the lanes of changes among `concurrency` senders. For flows, each shard has a sender.
fn cursors_by_sender(
    cursors: &Cursors,
    feed: Feed,
    concurrency: Option<u16>,
) -> BTreeMap<u16, Cursors> {
    let mut by_sender: BTreeMap<u16, Cursors> = BTreeMap::new();
    for (&lane, &cursor) in cursors {
        let sender = match feed {
            Feed::Changes => lane % concurrency.unwrap_or(1),
            Feed::Flows => lane,
        };
        by_sender.entry(sender).or_default().insert(lane, cursor);
    }
    by_sender
}

/// The signing keys, from the secrets in a file or else in the environment.
fn keys(file: Option<&PathBuf>) -> Result<Vec<hmac::Key>, Failure> {
    let text = match file {
        Some(path) => secret_file::read(path).map_err(|error| {
            Failure::Usage(format!("cannot read secrets from {}: {error}", path.display()))
        })?,
        None => std::env::var(SECRET_VARIABLE).unwrap_or_default(),
    };

    let key = |secret: &str| {
        BASE64_STANDARD
            .decode(secret.strip_prefix(SECRET_PREFIX).unwrap_or(secret))
            .ok()
            .filter(|bytes| bytes.len() >= 24)
            .map(|bytes| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
    };

    let keys: Option<Vec<hmac::Key>> = text.split_whitespace().map(key).collect();
    keys.filter(|keys| !keys.is_empty()).ok_or_else(|| {
        Failure::Usage(format!(
            "a secret is needed in {SECRET_VARIABLE} or --secret-file: {SECRET_PREFIX} and 24 bytes or more in base64, such as {SECRET_PREFIX}$(openssl rand -base64 32)"
        ))
    })
}

fn http_client(
    authority: Option<&PathBuf>,
) -> Result<legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>, Failure> {
    let connector = HttpsConnectorBuilder::new()
        .with_tls_config(trust::with_roots(authority.map(PathBuf::as_path))?)
        .https_or_http()
        .enable_http1()
        .build();
    Ok(legacy::Client::builder(TokioExecutor::new()).build(connector))
}

/// The value of the `webhook-signature` header, with one signature per key.
fn signature(keys: &[hmac::Key], id: &str, timestamp: i64, body: &str) -> String {
    let signed = format!("{id}.{timestamp}.{body}");
    let sign = |key| BASE64_STANDARD.encode(hmac::sign(key, signed.as_bytes()));
    keys.iter().map(|key| format!("v1,{}", sign(key))).collect::<Vec<_>>().join(" ")
}

impl Webhook {
    fn cursors(&self) -> MutexGuard<'_, Cursors> {
        self.cursors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn send_all(self: Arc<Self>, mut source: SinkSource) -> DeliveryResult {
        loop {
            let mut page = source.next(0).await?;
            for next in 0..page.flows.len() {
                let flows = &mut page.flows[next..];
                let is_wanted = self.types.is_empty() || self.types.contains(&flows[0].type_name);

                let outcome = if !is_wanted {
                    Outcome::Done
                } else if self.held_back.blocks(&flows[0]) {
                    Outcome::HoldBack
                } else {
                    self.send(flows, self.may_hold_back).await?
                };

                let flow = &flows[0];
                match outcome {
                    Outcome::Done => self.progress.on_delivered(flow.index, flow, 1),
                    Outcome::HoldBack => {
                        self.held_back.push(flow.clone()).await;
                        self.progress.on_held_back(flow);
                    }
                }

                self.cursors().insert(flow.shard, flow.cursor);
            }

            self.cursors().append(&mut page.cursors);
        }
    }

    /// Sends the held-back changes of one order or promotion, until none is left.
    async fn send_held_back(self: Arc<Self>, subject: String) -> DeliveryResult {
        sleep(RETRY_AFTER).await;
        let mut next = self.held_back.first(&subject);
        while let Some(change) = next {
            self.send(&mut [change], false).await?;
            self.progress.on_written(1, None);
            next = self.held_back.advance(&subject);
        }
        Ok(())
    }

    /// Sends the first of `flows`, retrying until it is accepted or is written to the dead-letter
    /// file. With `may_hold_back`, a rejection also ends the retries.
    async fn send(&self, flows: &mut [SinkFlow], may_hold_back: bool) -> Result<Outcome, Failure> {
        self.refresher.refresh_if_stale(flows).await;

        let started_at = Instant::now();
        let url = &self.url;
        let mut backoff = RETRY_AFTER;
        while let Some(failed) = self.attempt(&flows[0]).await? {
            let why = failed.why;
            let time_left = self.give_up_after.saturating_sub(started_at.elapsed());

            if backoff >= time_left {
                self.refresher.refresh(flows).await;
                let flow = &flows[0];
                let path = self.dead_letters.display();
                let what = self.describe(flow);
                print_warning(format_args!(
                    "{url}: {why}; given up, and written to {path}: {what}"
                ));
                self.progress.on_dead_letter();
                return self.write_dead_letter(flow).map(|()| Outcome::Done);
            }

            if may_hold_back && failed.is_rejection {
                let subject = subject_of(&flows[0]);
                print_warning(format_args!(
                    "{url}: {why}; holding back the changes of {subject} to retry them"
                ));
                return Ok(Outcome::HoldBack);
            }

            // Cap the receiver's `Retry-After` at the deadline, so that one last attempt is made.
            let requested = failed.retry_after.min(time_left);
            let pause = backoff.max(requested);
            if pause >= 8 * RETRY_AFTER {
                let seconds = pause.as_secs();
                let what = self.describe(&flows[0]);
                print_warning(format_args!("{url}: {why}; trying again in {seconds}s: {what}"));
            }

            // Add jitter, so that the senders do not retry at the same time.
            sleep(backoff.mul_f64(rand::random_range(0.8..1.2)).max(requested)).await;
            backoff = (backoff * 2).min(RETRY_AFTER_MAX);
            self.refresher.refresh(flows).await;
        }

        Ok(Outcome::Done)
    }

    /// Names a flow or change in the log.
    fn describe(&self, flow: &SinkFlow) -> String {
        let SinkFlow { shard, cursor, .. } = flow;
        match self.feed {
            Feed::Changes => format!("the change with cursor {cursor}, of {}", subject_of(flow)),
            Feed::Flows => format!("the flow of shard {shard} with cursor {cursor}"),
        }
    }

    /// Sends one request. Returns `None` if the receiver accepts it.
    async fn attempt(&self, flow: &SinkFlow) -> Result<Option<FailedAttempt>, Failure> {
        let _permit = self.in_flight.acquire().await;
        let response = timeout(RESPONSE_TIMEOUT, self.http.request(self.request(flow)?)).await;

        Ok(Some(match response {
            Ok(Ok(response)) if response.status().is_success() => return Ok(None),

            // The standard defines 410 as a request to stop sending.
            Ok(Ok(response)) if response.status() == StatusCode::GONE => {
                let url = &self.url;
                let feed = self.feed.name();
                let message = format!("{url} accepts no more {feed}: it responded with 410");
                return Err(Failure::Refused(message));
            }

            Ok(Ok(response)) => FailedAttempt::with_response(response.status(), response.headers()),
            Ok(Err(error)) => FailedAttempt::without_response(cause_of(&error)),
            Err(_) => FailedAttempt::without_response(format!(
                "it did not respond within {} s",
                RESPONSE_TIMEOUT.as_secs()
            )),
        }))
    }

    fn request(&self, flow: &SinkFlow) -> Result<Request<Full<Bytes>>, Failure> {
        let id = match self.feed {
            Feed::Changes => format!("{}-{}", self.history, Cursor(flow.cursor)),
            Feed::Flows => format!("{}-{}-{}", self.history, flow.shard, Cursor(flow.cursor)),
        };
        let timestamp = Timestamp::now().as_second();
        let signature = signature(&self.keys, &id, timestamp, &flow.line);

        Request::builder()
            .method(Method::POST)
            .uri(&self.url)
            .header("user-agent", crate::USER_AGENT)
            .header("content-type", "application/json")
            .header("webhook-id", &id)
            .header("webhook-timestamp", timestamp)
            .header("webhook-signature", signature)
            .header("ce-specversion", "1.0")
            .header("ce-id", &id)
            .header("ce-source", format!("urn:qiang:{}", self.history))
            .header("ce-type", format!("qiang.{}", flow.type_name))
            .header("ce-time", &flow.at)
            .body(Full::new(Bytes::from(flow.line.clone())))
            .map_err(|error| Failure::Usage(format!("cannot post to {}: {error}", self.url)))
    }

    /// Appends an undeliverable flow to the dead-letter file.
    fn write_dead_letter(&self, flow: &SinkFlow) -> Result<(), Failure> {
        OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(&self.dead_letters)
            .and_then(|mut file| {
                file.write_all(format!("{}\n", flow.line).as_bytes())?;
                file.sync_all()
            })
            .map_err(|error| {
                let path = self.dead_letters.display();
                Failure::Server(format!("cannot write to {path}: {error}"))
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_matches_the_standards_example() {
        let secret = BASE64_STANDARD.decode("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap();
        let keys = [hmac::Key::new(hmac::HMAC_SHA256, &secret)];
        let id = "msg_p5jXN8AQM9LWM0D4loKWxJek";
        assert_eq!(
            signature(&keys, id, 1_614_265_330, r#"{"test": 2432232314}"#),
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
        );
    }
}
