//! Posts one change or flow to the shop's service, and classifies the response.

use std::path::PathBuf;
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::header::AUTHORIZATION;
use hyper::{Method, Request, StatusCode};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use jiff::Timestamp;
use qiang_api::reply::cursor::Cursor;
use tokio::time::timeout;

use super::WebhookOptions;
use super::login::Login;
use super::retry::{FailedAttempt, cause_of};
use super::signer::Signer;
use super::url::WebhookUrl;
use crate::client::trust;
use crate::program::Failure;
use crate::sink::feed::Feed;
use crate::sink::flow::SinkFlow;

/// The response timeout, within the range that the standard recommends.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// A response's body is read only so that its connection can be reused. Beyond these limits, a new
/// connection is cheaper.
const BODY_BYTES_MAX: usize = 1 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Receiver {
    pub(super) url: WebhookUrl,
    http: legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    login: Option<Login>,
    signer: Signer,
    feed: Feed,
}

impl Receiver {
    pub(super) fn new(options: &WebhookOptions, feed: Feed) -> Result<Self, Failure> {
        Ok(Receiver {
            url: options.url.clone(),
            signer: Signer::new(options.secret_file.as_deref())?,
            login: Login::new(options.url.user.as_deref(), options.password_file.as_deref())?,
            http: http_client(options.webhook_ca.as_ref())?,
            feed,
        })
    }

    /// Sends a flow of `history` once. Returns `None` if the receiver accepts it.
    pub(super) async fn send(
        &self,
        flow: &SinkFlow,
        history: &str,
    ) -> Result<Option<FailedAttempt>, Failure> {
        let request = self.request(flow, history)?;
        let response = match timeout(RESPONSE_TIMEOUT, self.http.request(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Ok(Some(FailedAttempt::without_response(cause_of(&error)))),
            Err(_) => {
                let why = format!("it did not respond within {} s", RESPONSE_TIMEOUT.as_secs());
                return Ok(Some(FailedAttempt::without_response(why)));
            }
        };

        // Only the status counts, so an error in the body is ignored.
        let (head, body) = response.into_parts();
        let _ = timeout(BODY_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await;

        // The standard defines 410 as a request to stop sending.
        if head.status == StatusCode::GONE {
            let url = &self.url;
            let feed = self.feed.name();
            let message = format!("{url} accepts no more {feed}: it responded with 410");
            return Err(Failure::Refused(message));
        }

        if head.status == StatusCode::UNAUTHORIZED
            && let Some(login) = &self.login
        {
            login.reload();
        }

        if !head.status.is_success() {
            return Ok(Some(FailedAttempt::with_response(head.status, &head.headers)));
        }
        Ok(None)
    }

    fn request(&self, flow: &SinkFlow, history: &str) -> Result<Request<Full<Bytes>>, Failure> {
        let id = match self.feed {
            Feed::Changes => format!("{history}-{}", Cursor(flow.cursor)),
            Feed::Flows => format!("{history}-{}-{}", flow.shard, Cursor(flow.cursor)),
        };
        let timestamp = Timestamp::now().as_second();
        let signature = self.signer.sign(&id, timestamp, &flow.line);

        let mut request = Request::builder().method(Method::POST).uri(&self.url.uri);
        if let Some(login) = &self.login {
            request = request.header(AUTHORIZATION, login.header());
        }

        request
            .header("user-agent", crate::USER_AGENT)
            .header("content-type", "application/json")
            .header("webhook-id", &id)
            .header("webhook-timestamp", timestamp)
            .header("webhook-signature", signature)
            .header("ce-specversion", "1.0")
            .header("ce-id", &id)
            .header("ce-source", format!("urn:qiang:{history}"))
            .header("ce-type", format!("qiang.{}", flow.type_name))
            .header("ce-time", &flow.at)
            .body(Full::new(Bytes::from(flow.line.clone())))
            .map_err(|error| Failure::Usage(format!("cannot post to {}: {error}", self.url)))
    }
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
