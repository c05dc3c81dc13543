//! The `pool_warnings` of a promotion: pools that will keep it from selling.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The code of a pool that starts only once the promotion has ended.
pub const NOT_STARTED: &str = "not_started";

/// Its message completes a sentence that starts with "the promotion".
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PoolWarning {
    pub pool: String,
    /// [`NOT_STARTED`], or the pool's state when the promotion starts.
    pub code: String,
}

impl fmt::Display for PoolWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pool = &self.pool;
        match self.code.as_str() {
            NOT_STARTED => write!(f, "ends before its pool {pool} starts"),
            state @ ("stopped" | "ended" | "deleted") => {
                write!(f, "cannot sell while its pool {pool} is {state}")
            }
            // A newer node may know more codes.
            code => write!(f, "has the warning {code} about its pool {pool}"),
        }
    }
}
