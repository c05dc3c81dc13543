//! A bare hyper server that reads each request completely and sends a constant response. It shows
//! the upper bound for a Rust HTTP/1.1 server on this machine.

use std::net::SocketAddr;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;

use crate::error::LoadTestError;

/// The constant response body. It is as long as the response to a grab.
const BODY: &[u8] = br#"{"order_id":"o-1234567-1234567","outcome":"granted","replayed":false,"pay_by":"2026-06-18T00:20:00.000Z","items":[{"promotion_id":"A-1234567","quantity":1,"remaining":99}]}"#;

/// Prints the listen address, then serves until the process is killed.
pub fn serve() -> Result<(), LoadTestError> {
    Builder::new_multi_thread()
        .enable_all()
        .build()
        .and_then(|runtime| runtime.block_on(accept()))
        .map_err(|error| LoadTestError::Server(format!("the bare HTTP server failed: {error}")))
}

async fn accept() -> std::io::Result<()> {
    let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await?;
    println!("{}", listener.local_addr()?);

    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        tokio::spawn(run_connection(stream));
    }
}

async fn run_connection(stream: TcpStream) {
    let connection = http1::Builder::new()
        .pipeline_flush(true)
        .serve_connection(TokioIo::new(stream), service_fn(response));
    // Connection errors are ignored here, because the client reports them.
    drop(connection.await);
}

async fn response(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, !> {
    drop(request.into_body().collect().await);

    let response = Response::builder()
        .header(CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from_static(BODY)))
        .expect("the header is valid");
    Ok(response)
}
