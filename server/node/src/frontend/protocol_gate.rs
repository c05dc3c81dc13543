//! Refuses requests that need a newer peer protocol than the cluster uses.
//!
//! Invariant: such a request is refused before it is forwarded. A leader that runs an older version
//! could not decode the forwarded message. Other clients' commands in the same message would then
//! fail too.

use qiang_api::Problem;
use qiang_engine::Command;
use qiang_engine::command::{ExtraTermsChange, OrderFilter, OrderStage, PromotionChange};
use qiang_engine::protocol::{FAIR_SALES, OLDEST};

use super::ServerContext;

impl ServerContext {
    /// Whether the cluster supports waiting lists, draws, pools, keys and exchanges.
    pub(crate) fn has_fair_sales(&self) -> bool {
        self.service.node().protocol_version() >= FAIR_SALES
    }

    /// Checks that the cluster supports a command.
    ///
    /// # Errors
    /// 503 during a rolling upgrade.
    pub(crate) fn check_protocol(&self, command: &Command) -> Result<(), Problem> {
        self.require_protocol(command.min_protocol_version())
    }

    /// Checks that the cluster supports fair sales, if the request `uses_them`.
    ///
    /// # Errors
    /// 503 during a rolling upgrade.
    pub(crate) fn check_fair_sales(&self, uses_them: bool) -> Result<(), Problem> {
        self.require_protocol(if uses_them { FAIR_SALES } else { OLDEST })
    }

    /// Checks that the cluster supports a search for orders.
    ///
    /// # Errors
    /// 503 during a rolling upgrade.
    pub(crate) fn check_order_filter(&self, filter: &OrderFilter) -> Result<(), Problem> {
        self.check_fair_sales(filter.state == Some(OrderStage::Waiting))
    }

    /// Adapts a change to the cluster's protocol. A change of `rate` may include the removal of the
    /// per-caller rate limit. Older protocols have no such limit and cannot encode its removal. So
    /// the removal is dropped for them, and `rate` can still be changed during an upgrade.
    pub(crate) fn fit_to_protocol(&self, mut change: PromotionChange) -> Box<PromotionChange> {
        let removal = ExtraTermsChange { caller_rate: Some(None), ..ExtraTermsChange::default() };
        if !self.has_fair_sales() {
            change.extras.0.take_if(|extras| *extras == removal);
        }
        Box::new(change)
    }

    /// Checks that the cluster uses protocol `needed` or a newer one.
    ///
    /// # Errors
    /// 503 during a rolling upgrade.
    pub(crate) fn require_protocol(&self, needed: u16) -> Result<(), Problem> {
        self.service.require_protocol(needed)
    }
}
