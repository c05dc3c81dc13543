//! Chooses the connection for a request.
//!
//! A node or a gateway closes idle connections. The client may not notice that, because its only
//! thread can be waiting for a person or parsing a spreadsheet. A request on such a connection gets
//! no response, and the client cannot tell whether it was executed.
//!
//! Invariant: a write is sent once, and never on a connection that has been idle. Only a read is
//! repeated, once, on a new connection.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use tokio_rustls::rustls::ClientConfig;

/// The connect timeout. A node on the same network responds in milliseconds or not at all.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The idle timeout of connections for reads. A firewall may drop an idle connection without
/// closing it, and a read on it would wait for its whole timeout.
const READ_IDLE_MAX: Duration = Duration::from_secs(5);

/// Writes share connections only while each starts within this time of the previous one. That is
/// far below any server's idle timeout, and still saves the handshakes of a series of writes.
const WRITE_IDLE_MAX: Duration = Duration::from_millis(250);

type Connector = HttpsConnector<HttpConnector>;
type Pool = legacy::Client<Connector, Full<Bytes>>;
type SendResult = Result<Response<Incoming>, legacy::Error>;

/// The connections to all nodes.
#[derive(Debug)]
pub(super) struct Connections {
    connector: Connector,
    reads: Pool,
    /// The pool of the current series of writes, and when the last one started. The pool's own idle
    /// timeout is not enough: it starts only when a background task returns the connection.
    writes: Mutex<Option<(Pool, Instant)>>,
}

impl Connections {
    pub(super) fn new(tls: ClientConfig) -> Self {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector.set_nodelay(true);

        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(connector);
        Self { reads: pool(&connector, READ_IDLE_MAX), writes: Mutex::default(), connector }
    }

    /// Sends a request that changes nothing.
    pub(super) async fn read(&self, request: Request<Full<Bytes>>) -> SendResult {
        let first_error = match self.reads.request(request.clone()).await {
            Err(error) if !error.is_connect() => error,
            result => return result,
        };

        let retry = pool(&self.connector, READ_IDLE_MAX).request(request);
        match retry.await {
            // A connect error would claim that nothing was sent.
            Err(error) if error.is_connect() => Err(first_error),
            result => result,
        }
    }

    /// Sends a request that may change something.
    pub(super) async fn write(&self, request: Request<Full<Bytes>>) -> SendResult {
        self.pool_for_write().request(request).await
    }

    fn pool_for_write(&self) -> Pool {
        let mut writes = self.writes.lock().unwrap_or_else(PoisonError::into_inner);
        let current = match writes.take() {
            Some((current, used_at)) if used_at.elapsed() < WRITE_IDLE_MAX => current,
            _ => pool(&self.connector, WRITE_IDLE_MAX),
        };
        *writes = Some((current.clone(), Instant::now()));
        current
    }
}

fn pool(connector: &Connector, idle_max: Duration) -> Pool {
    legacy::Client::builder(TokioExecutor::new())
        .pool_idle_timeout(idle_max)
        .build(connector.clone())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::sync::mpsc::{Receiver, channel};
    use std::thread;

    use super::WRITE_IDLE_MAX;
    use crate::client::Client;

    /// Starts a server that responds to the first `responses` requests on each connection, and then
    /// reads one more and closes it. Returns its client, and the first line of each request.
    fn server(responses: usize) -> (Client, Receiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::to(listener.local_addr().unwrap());
        let (sender, requests) = channel();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let sender = sender.clone();
                thread::spawn(move || {
                    let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
                    for number in 0..=responses {
                        let Some(first) = lines.next() else { return };
                        lines.find(String::is_empty);
                        sender.send(first).unwrap();
                        if number < responses {
                            let response = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
                            (&stream).write_all(response).unwrap();
                        }
                    }
                });
            }
        });
        (client, requests)
    }

    #[tokio::test]
    async fn a_read_survives_a_connection_that_the_server_closes() {
        let (client, _requests) = server(1);
        for _ in 0..4 {
            client.get("/v1/config").await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_write_after_a_blocking_pause_uses_a_new_connection() {
        let (client, requests) = server(1);
        client.get("/v1/config").await.unwrap();
        for _ in 0..2 {
            client.post("/v1/config/rollback", None).await.unwrap();
            thread::sleep(WRITE_IDLE_MAX);
        }
        assert_eq!(requests.try_iter().count(), 3);
    }

    #[tokio::test]
    async fn without_a_response_a_write_is_sent_once_and_a_read_twice() {
        let (client, requests) = server(0);
        for path in ["/v1/config/rollback", "/v1/grabs"] {
            let failure = client.post(path, None).await.unwrap_err().to_string();
            assert!(failure.contains("may have been done"), "{failure}");
            assert_eq!(requests.try_iter().count(), 1, "{path}");
        }
        client.get("/v1/config").await.unwrap_err();
        assert_eq!(requests.try_iter().count(), 2);
    }
}
