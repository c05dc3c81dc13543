//! Reports refused grabs to an observer. In a running node the observer is the timeline; the
//! simulation has none.

use qiang_engine::{Refusal, UnixMs};

use super::Service;

/// Is notified of every refused grab, on the thread that handles the grab.
pub(crate) trait RefusalObserver: Sync {
    /// `at` is the time of the refusal. If it is `None`, the observer reads the clock.
    fn on_refused(&self, refusal: &Refusal, grabs: u64, at: Option<UnixMs>);
}

/// A handle to the observer, if there is one. It is `Copy`, so that passing it with every grab
/// needs no reference counting.
#[derive(Clone, Copy, Default)]
pub(crate) struct RefusalCounter {
    observer: Option<&'static dyn RefusalObserver>,
    at: Option<UnixMs>,
}

impl RefusalCounter {
    /// Reports that this many grabs were refused.
    pub(crate) fn count(self, refusal: &Refusal, grabs: usize) {
        if let Some(observer) = self.observer.filter(|_| grabs > 0) {
            observer.on_refused(refusal, grabs as u64, self.at);
        }
    }

    /// Returns a counter that records refusals at the time `now`, without reading the clock.
    pub(super) fn at(self, now: UnixMs) -> Self {
        let at = Some(now);
        RefusalCounter { at, ..self }
    }
}

impl Service {
    /// Sets the observer. Clones of the service that were made earlier do not report to it.
    pub(crate) fn observe_refusals(&mut self, observer: &'static dyn RefusalObserver) {
        self.refusals.observer = Some(observer);
    }

    pub(crate) fn refusal_counter(&self) -> RefusalCounter {
        self.refusals
    }
}
