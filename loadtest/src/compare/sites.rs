//! Two data centres on one machine: a proxy that delays replication, and syncs of a fixed length.
//! Neither needs root.
//!
//! Invariant: the proxy delays bytes without limiting how many are in flight.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::error::LoadTestError;

/// Half of the round trip between the data centres.
const ONE_WAY: Duration = Duration::from_millis(5);

const READ_BYTES: usize = 64 << 10;

pub const HOW_TO_INSTALL: &str = "The sites benchmarks need Linux and a C compiler, so they are skipped. To run them: apt-get install gcc";

pub fn is_supported() -> bool {
    cfg!(target_os = "linux") && Command::new("cc").arg("--version").output().is_ok()
}

/// Builds the library that makes each sync take 1 ms. Returns its path, for `LD_PRELOAD`.
pub fn build_slow_sync(directory: &Path) -> Result<PathBuf, LoadTestError> {
    let build = || {
        let source = std::path::absolute(directory.join("slow_sync.c"))?;
        let library = source.with_extension("so");
        // The loader would split the path there, and run the server without the library.
        if library.to_string_lossy().contains([' ', ':']) {
            return Err(io::Error::other("choose a --data-dir without spaces and colons"));
        }

        std::fs::write(&source, include_str!("slow_sync.c"))?;
        let output = Command::new("cc")
            .args(["-shared", "-fPIC", "-Wall", "-Werror", "-o"])
            .args([&library, &source])
            .output()?;
        if !output.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
        }
        Ok(library)
    };

    build().map_err(|error| LoadTestError::Server(format!("cannot build slow_sync.c: {error}")))
}

/// A proxy to a server in the other data centre. It accepts connections until it is dropped.
#[derive(Debug)]
pub struct LongLink {
    pub address: SocketAddr,
    alive: Option<Arc<()>>,
}

impl LongLink {
    pub fn to(server: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let alive = Arc::new(());
        let owner = Arc::downgrade(&alive);

        thread::spawn(move || {
            let clients = listener.incoming().take_while(|_| owner.strong_count() > 0);
            for client in clients.flatten() {
                // If the server is not up yet, the client sees a closed connection and retries.
                let _ = TcpStream::connect(server).and_then(|server| {
                    delay(client.try_clone()?, server.try_clone()?)?;
                    delay(server, client)
                });
            }
        });

        Ok(LongLink { address, alive: Some(alive) })
    }
}

impl Drop for LongLink {
    fn drop(&mut self) {
        self.alive.take();
        // Wakes the accepting thread, which then ends.
        let _ = TcpStream::connect(self.address);
    }
}

/// Copies one direction of a connection in the background.
fn delay(mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, in_flight) = mpsc::channel();

    thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let chunk = (Instant::now() + ONE_WAY, buffer[..length].to_vec());
            if sender.send(chunk).is_err() {
                break;
            }
        }
    });

    thread::spawn(move || {
        for (due, bytes) in in_flight {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
    Ok(())
}
