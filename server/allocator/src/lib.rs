//! The global allocator, and a thread that returns its free memory to the kernel.
//!
//! mimalloc returns free memory a second after it was freed, on whichever thread allocates next.
//! After a snapshot, that is a copy of whole shards, and it could stall the sequencer or an event
//! loop. So a separate thread returns the memory before that second is over.

use std::hint::black_box;
use std::time::Duration;
use std::{io, thread};

// The request path allocates and frees small things on many threads; see
// docs/internals/decisions.md#libraries.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Half of mimalloc's delay, so that the thread is still first if it wakes up late.
const PURGE_INTERVAL: Duration = Duration::from_millis(500);

/// Starts the thread that returns free memory to the kernel. It runs until the process exits.
///
/// # Errors
/// If the thread cannot be created.
pub fn start_purge_thread() -> io::Result<()> {
    let purge = || {
        // mimalloc ignores the calls of a thread that has never allocated.
        drop(black_box(Box::new(0_u8)));
        loop {
            thread::sleep(PURGE_INTERVAL);
            // SAFETY: the function takes no pointer, and any thread may call it at any time.
            #[expect(unsafe_code, reason = "the mimalloc crate does not wrap this function")]
            unsafe {
                libmimalloc_sys::mi_collect(true);
            }
        }
    };
    let builder = thread::Builder::new().name("purge".to_owned());
    builder.spawn(purge).map(drop)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt;
    use std::time::Instant;

    use super::*;

    /// Does not allocate, because an allocation may return free memory too.
    fn resident_pages(statm: &File) -> usize {
        let mut buffer = [0; 256];
        let length = statm.read_at(&mut buffer, 0).unwrap();
        let mut fields = str::from_utf8(&buffer[..length]).unwrap().split(' ');
        fields.nth(1).unwrap().parse().unwrap()
    }

    #[test]
    fn free_memory_is_returned_while_no_other_thread_allocates() {
        let statm = File::open("/proc/self/statm").unwrap();
        let table = black_box(vec![1_u8; 200 << 20]);
        let peak = resident_pages(&statm);
        start_purge_thread().unwrap();
        drop(table);
        let deadline = Instant::now() + Duration::from_secs(20);
        while resident_pages(&statm) > peak / 2 {
            assert!(Instant::now() < deadline, "the memory is still resident");
            thread::sleep(Duration::from_millis(20));
        }
    }
}
