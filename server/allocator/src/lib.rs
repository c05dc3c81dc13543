//! The global allocator, and a thread that returns its free memory to the kernel.
//!
//! By default, mimalloc returns all free memory once a second, on any thread that allocates or
//! frees. After a snapshot, a copy of whole shards is free. Returning it could stall the sequencer
//! or an event loop, so a separate thread does that.

use std::hint::black_box;
use std::time::Duration;
use std::{io, thread};

use libmimalloc_sys::{
    mi_collect, mi_option_arena_purge_immediate_size, mi_option_purge_delay, mi_option_set_default,
};

// The request path allocates and frees small things on many threads; see
// docs/internals/decisions.md#libraries.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How often free memory is returned. This equals mimalloc's default.
const RETURN_INTERVAL: Duration = Duration::from_secs(1);

/// Other threads return free memory only after this delay, so the separate thread is always first.
const PURGE_DELAY_MS: i32 = 60_000;

/// A block of this size would be returned by the thread that frees it. No block is this large.
const PURGE_AT_ONCE_KIB: i32 = 1 << 30;

/// Starts the thread that returns free memory to the kernel. It runs until the process exits. Call
/// this before starting other threads.
///
/// # Errors
/// If the thread cannot be created.
#[expect(unsafe_code, reason = "the mimalloc crate wraps neither function")]
pub fn start_returning_memory() -> io::Result<()> {
    for (option, value) in [
        (mi_option_purge_delay, PURGE_DELAY_MS),
        (mi_option_arena_purge_immediate_size, PURGE_AT_ONCE_KIB),
    ] {
        // SAFETY: this only stores an integer, and no other thread reads it yet.
        unsafe { mi_option_set_default(option, value.into()) };
    }

    let return_memory = || {
        // mimalloc ignores the calls of a thread that has never allocated.
        drop(black_box(Box::new(0_u8)));

        loop {
            thread::sleep(RETURN_INTERVAL);
            // SAFETY: the function takes no pointer, and any thread may call it at any time.
            unsafe { mi_collect(true) };
        }
    };

    thread::Builder::new().name("free-memory".to_owned()).spawn(return_memory).map(drop)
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
        // SAFETY: this only reads an integer, and this is the crate's only test.
        #[expect(unsafe_code, reason = "the mimalloc crate does not wrap it")]
        let delay_ms = || unsafe { libmimalloc_sys::mi_option_get(mi_option_purge_delay) };
        assert_eq!(delay_ms(), 1_000, "mimalloc has another default now");
        let statm = File::open("/proc/self/statm").unwrap();
        let table = black_box(vec![1_u8; 200 << 20]);
        let peak = resident_pages(&statm);
        start_returning_memory().unwrap();
        assert_eq!(delay_ms(), PURGE_DELAY_MS.into());
        drop(table);
        let deadline = Instant::now() + Duration::from_secs(20);
        while resident_pages(&statm) > peak / 2 {
            assert!(Instant::now() < deadline, "the memory is still resident");
            thread::sleep(Duration::from_millis(20));
        }
    }
}
