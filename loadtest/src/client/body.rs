//! Reads the JSON body of a successful response. HTTP and qiang's Redis commands send the same
//! bodies.
//!
//! Invariant: a response counts as a success only if it names the requested order or promotion.

use super::fields::{FieldFinder, starts_with_id};
use super::{BadResponse, ResponseCode, ResponseStatus};
use crate::ids::RunId;
use crate::workload::LoadStep;

/// The start of a grant or an order, up to the order id.
const ORDER: &[u8] = b"{\"order_id\":\"";

/// The start of a promotion, up to its id.
const PROMOTION: &[u8] = b"{\"promotion_id\":\"";

/// The body reader of one connection.
#[derive(Debug)]
pub(super) struct BodyReader {
    run: RunId,
    /// Buffer for the id that a body must contain.
    id: Vec<u8>,
    pub(super) fields: FieldFinder,
}

impl BodyReader {
    pub(super) fn new(run: RunId) -> Self {
        Self { run, id: Vec::new(), fields: FieldFinder::default() }
    }

    /// Reads the body of a successful response to `step`, which must not be a batch.
    pub(super) fn read(
        &mut self,
        step: &LoadStep,
        body: &[u8],
    ) -> Result<ResponseStatus, BadResponse> {
        self.id.clear();

        let (start, expected, response) = match *step {
            LoadStep::Grab { order } | LoadStep::Repeat { order } => {
                self.run.push_order(order, &mut self.id);
                let response = ResponseStatus::new(200, self.fields.grant(body));
                (ORDER, "a grant of order", response)
            }

            LoadStep::Confirm { order, .. }
            | LoadStep::Cancel { order, .. }
            | LoadStep::ReadOrder { order, .. } => {
                self.run.push_order(order, &mut self.id);
                let state = self
                    .fields
                    .state(body)
                    .ok_or_else(|| self.mismatch("the state of order", body))?;
                (ORDER, "order", ResponseStatus::of_order(state))
            }

            LoadStep::ReadPromotion { promotion } => {
                self.run.push_promotion(promotion, &mut self.id);
                let response = ResponseStatus::new(200, ResponseCode::OK);
                (PROMOTION, "promotion", response)
            }

            LoadStep::Batch { .. } | LoadStep::Reserve { .. } | LoadStep::Settle { .. } => {
                unreachable!("a batch has its own reader")
            }
        };

        if !starts_with_id(body, start, &self.id) {
            return Err(self.mismatch(expected, body));
        }
        Ok(response)
    }

    fn mismatch(&self, expected: &str, body: &[u8]) -> BadResponse {
        let id = self.id.escape_ascii();
        let body = String::from_utf8_lossy(body);
        BadResponse(format!("expected {expected} {id}, but received: {body}"))
    }
}
