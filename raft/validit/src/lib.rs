//! Replaces the crate `validit`, with which openraft checks its own state at every access.
//!
//! The published crate runs these checks in every debug build, where they take half of a node's
//! instructions. Turning them off for only some executables would compile openraft and all its
//! dependents twice. So this crate has the part of the interface that openraft uses, and a switch.
//!
//! Invariant: the checks run only after [`enable`], and never in a build without debug assertions.

use std::error::Error;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, Ordering};

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Turns the checks on for the whole process. The simulation and the `raft` crate's tests call it.
pub fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// A value with an invariant.
pub trait Validate {
    /// Returns an error that describes the violation, if there is one.
    fn validate(&self) -> Result<(), Box<dyn Error>>;
}

/// Checks the invariant of a value at the first access after each change, and panics if it is
/// violated.
#[derive(Default)]
pub struct Valid<T: Validate> {
    value: T,
    is_checked: AtomicBool,
}

impl<T: Validate> Valid<T> {
    pub fn new(value: T) -> Self {
        let is_checked = AtomicBool::new(false);
        Self { value, is_checked }
    }

    pub fn into_inner(self) -> T {
        self.value
    }

    fn check(&self) {
        if cfg!(debug_assertions)
            && IS_ENABLED.load(Ordering::Relaxed)
            && !self.is_checked.load(Ordering::Relaxed)
        {
            if let Err(error) = self.value.validate() {
                panic!("invalid state: {error}");
            }
            self.is_checked.store(true, Ordering::Relaxed);
        }
    }
}

impl<T: Validate> Deref for Valid<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.check();
        &self.value
    }
}

impl<T: Validate> DerefMut for Valid<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.check();
        *self.is_checked.get_mut() = false;
        &mut self.value
    }
}

impl<T: Validate + Clone> Clone for Valid<T> {
    fn clone(&self) -> Self {
        Self::new(self.value.clone())
    }
}

impl<T: Validate + PartialEq> PartialEq for Valid<T> {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl<T: Validate + Eq> Eq for Valid<T> {}

impl<T: Validate + fmt::Debug> fmt::Debug for Valid<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(formatter)
    }
}

impl<T: Validate + fmt::Display> fmt::Display for Valid<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(formatter)
    }
}

/// Returns an error from the calling function unless the first value is less than the second.
#[macro_export]
macro_rules! less {
    ($low:expr, $high:expr) => { $crate::compare!($low, <, $high) };
}

/// Returns an error from the calling function unless the first value is at most the second.
#[macro_export]
macro_rules! less_equal {
    ($low:expr, $high:expr) => { $crate::compare!($low, <=, $high) };
}

/// Returns an error from the calling function unless the comparison holds.
#[macro_export]
macro_rules! compare {
    ($low:expr, $operator:tt, $high:expr) => {{
        let low = $low;
        let high = $high;
        let holds = low $operator high;
        if !holds {
            let claim = stringify!($low $operator $high);
            let place = concat!(file!(), ":", line!());
            return Err(format!("expected {claim} at {place}, got {low:?} and {high:?}").into());
        }
    }};
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Range(u8, u8);

    impl Validate for Range {
        fn validate(&self) -> Result<(), Box<dyn Error>> {
            less_equal!(self.0, self.1);
            Ok(())
        }
    }

    #[test]
    #[cfg(debug_assertions)]
    fn an_invalid_value_panics_only_once_the_checks_are_enabled() {
        let access = |range: Range| std::panic::catch_unwind(|| Valid::new(range).0).is_ok();
        assert!(access(Range(2, 1)));
        enable();
        assert!(access(Range(1, 1)));
        assert!(!access(Range(2, 1)));

        let mut changed = Valid::new(Range(1, 1));
        assert_eq!(changed.0, 1);
        changed.0 = 2;
        assert!(std::panic::catch_unwind(|| changed.0).is_err());
    }
}
