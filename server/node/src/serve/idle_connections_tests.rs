//! An idle connection costs the fast path no work.

use std::time::Duration;

use qiang_engine::protocol::NEWEST;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::test_node::with_node;

/// Several intervals between timeout checks.
const QUIET: Duration = Duration::from_millis(300);

#[tokio::test(flavor = "multi_thread")]
async fn timeout_checks_stop_while_all_connections_are_idle() {
    with_node(NEWEST, async |node| {
        let mut connections = Vec::new();
        for (address, request, first_byte) in [
            (node.http, "GET /v1/promotions/A HTTP/1.1\r\nHost: localhost\r\n\r\n", b'H'),
            (node.redis, "*1\r\n$4\r\nPING\r\n", b'+'),
            (node.redis, "*2\r\n$9\r\nSUBSCRIBE\r\n$14\r\n+switch-master\r\n", b'*'),
        ] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(request.as_bytes()).await.unwrap();
            assert_eq!(stream.read_u8().await.unwrap(), first_byte, "{request}");
            connections.push(stream);
        }
        let checks_stop = async {
            loop {
                let checks = node.fast_path.timeout_checks();
                sleep(QUIET).await;
                if checks >= connections.len() && checks == node.fast_path.timeout_checks() {
                    break;
                }
            }
        };
        let stopped = timeout(Duration::from_secs(20), checks_stop).await;
        assert!(stopped.is_ok(), "an idle connection is still checked");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_checks_its_connections_over_several_iterations() {
    const CONNECTIONS: usize = 300;
    let (mut connections, mut fast_path) = (Vec::new(), None);
    with_node(NEWEST, async |node| {
        for _ in 0..CONNECTIONS {
            let mut stream = TcpStream::connect(node.redis).await.unwrap();
            stream.write_all(b"*1\r\n$4\r\nPING\r\n").await.unwrap();
            assert_eq!(stream.read_u8().await.unwrap(), b'+');
            connections.push(stream);
        }
        fast_path = Some(node.fast_path);
    })
    .await;
    let fast_path = fast_path.unwrap();
    assert!(fast_path.timeout_checks() >= 2 * CONNECTIONS);
    assert!(fast_path.timeout_checks_max() < CONNECTIONS / 2);
}
