//! The metrics endpoint of a sink or of the archiver.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::Failure;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Pause after a failed `accept`. The usual cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Serves `GET /metrics` at `address` until the process exits. `page` renders the metrics.
pub(crate) async fn serve_metrics(
    address: SocketAddr,
    page: impl Fn() -> String + Send + Sync + 'static,
) -> Result<(), Failure> {
    let page = Arc::new(page);
    let listener = TcpListener::bind(address)
        .await
        .map_err(|error| Failure::Usage(format!("cannot serve metrics at {address}: {error}")))?;

    tokio::spawn(async move {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };

            let page = page.clone();
            let respond = move |request: Request<Incoming>| {
                let response = respond(request.uri().path(), &*page);
                async { Ok::<_, !>(response) }
            };
            let connection = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service_fn(respond));
            tokio::spawn(connection);
        }
    });
    Ok(())
}

fn respond(path: &str, page: &impl Fn() -> String) -> Response<Full<Bytes>> {
    let is_known = path == "/metrics";
    let body = if is_known { page() } else { String::new() };

    let mut response = Response::new(Full::new(Bytes::from(body)));
    if !is_known {
        *response.status_mut() = StatusCode::NOT_FOUND;
    }
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(OPEN_METRICS));
    response
}
