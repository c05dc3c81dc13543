//! Refuses requests that need a newer peer protocol than the cluster uses.
//!
//! Invariant: such a request is refused before it is forwarded. A leader that runs an older version
//! could not decode the forwarded message. Other clients' commands in the same message would then
//! fail too.

use qiang_api::Problem;
use qiang_engine::Command;

use super::ServerContext;

impl ServerContext {
    /// Checks that the cluster supports a command.
    ///
    /// # Errors
    /// 503 during a rolling upgrade.
    pub(crate) fn check_protocol(&self, command: &Command) -> Result<(), Problem> {
        self.require_protocol(command.min_protocol_version())
    }

    /// Checks that the cluster uses protocol `needed` or a newer one.
    ///
    /// # Errors
    /// 503 during a rolling upgrade.
    pub(crate) fn require_protocol(&self, needed: u16) -> Result<(), Problem> {
        self.service.require_protocol(needed)
    }
}
