//! Opens TCP connections to peers.
//!
//! Invariant: if a name has several addresses, an unresponsive address does not prevent a
//! connection to the others.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::resolver::Resolver;
use super::{BoxFuture, Dial, Stream, TrafficClass};

/// How long an attempt may be pending before the next address is tried too. Several attempts fit
/// into the connect timeout.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(100);

/// Dials over TCP. Clones share the cache of host names.
#[derive(Debug, Clone, Default)]
pub struct Tcp {
    resolver: Resolver,
}

impl Dial for Tcp {
    fn dial(&self, address: &str, _: TrafficClass) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let resolver = self.resolver.clone();
        let address = address.to_owned();
        Box::pin(async move {
            let stream = connect_to_any(resolver.resolve(&address).await?).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    }

    fn resolve(&self, address: &str) -> BoxFuture<io::Result<Vec<String>>> {
        let resolver = self.resolver.clone();
        let address = address.to_owned();
        Box::pin(async move {
            let addresses = resolver.resolve(&address).await?;
            Ok(addresses.iter().map(ToString::to_string).collect())
        })
    }
}

/// Tries the addresses in order, with overlapping attempts, and returns the first connection.
async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut attempts = FuturesUnordered::new();
    let mut last_error = io::ErrorKind::AddrNotAvailable.into();
    for address in addresses {
        attempts.push(TcpStream::connect(address));
        match timeout(NEXT_ADDRESS_AFTER, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(error))) => last_error = error,
            Ok(None) | Err(_) => {}
        }
    }

    while let Some(attempt) = attempts.next().await {
        match attempt {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}
