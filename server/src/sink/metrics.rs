//! A sink's Prometheus metrics.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::progress::SinkProgress;
use crate::program::Failure;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Serves `GET /metrics` at `address` until the process exits.
pub(super) async fn serve(address: SocketAddr, progress: Arc<SinkProgress>) -> Result<(), Failure> {
    let listener = TcpListener::bind(address).await;
    let listener = listener
        .map_err(|error| Failure::Usage(format!("cannot serve metrics at {address}: {error}")))?;
    tokio::spawn(async move {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::task::yield_now().await;
                continue;
            };
            let progress = progress.clone();
            let respond = move |request: Request<Incoming>| {
                let response = respond(request.uri().path(), &progress);
                async { Ok::<_, Infallible>(response) }
            };
            let connection = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service_fn(respond));
            tokio::spawn(connection);
        }
    });
    Ok(())
}

fn respond(path: &str, progress: &SinkProgress) -> Response<Full<Bytes>> {
    let is_known = path == "/metrics";
    let body = if is_known {
        page(progress)
    } else {
        String::new()
    };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    if !is_known {
        *response.status_mut() = StatusCode::NOT_FOUND;
    }
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(OPEN_METRICS));
    response
}

fn page(progress: &SinkProgress) -> String {
    let (flows, lag) = (progress.flows(), progress.lag());
    let (left, seconds) = (lag.flows, lag.seconds);
    format!(
        "# HELP qiang_sink_flows Flows delivered since the start.\n\
         # TYPE qiang_sink_flows counter\n\
         qiang_sink_flows_total {flows}\n\
         # HELP qiang_sink_lag_flows Flows that are not delivered yet, estimated.\n\
         # TYPE qiang_sink_lag_flows gauge\n\
         qiang_sink_lag_flows {left}\n\
         # HELP qiang_sink_lag_seconds Age of the last delivered flow, if more flows are waiting.\n\
         # TYPE qiang_sink_lag_seconds gauge\n\
         qiang_sink_lag_seconds {seconds:.3}\n\
         # EOF\n"
    )
}
