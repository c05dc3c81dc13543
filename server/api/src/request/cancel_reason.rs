//! The cancel reasons that all protocols accept.

use qiang_engine::order::ReturnReason;
use serde::de::{Deserialize, Deserializer, Error, Unexpected};

/// A cancel reason that clients may give. Only the engine sets `expired`.
#[derive(Debug, Clone, Copy)]
pub struct CancelReason(pub ReturnReason);

impl CancelReason {
    /// Looks up a reason by name.
    pub fn of(name: &str) -> Option<Self> {
        const KNOWN: [ReturnReason; 3] =
            [ReturnReason::User, ReturnReason::Stock, ReturnReason::Downstream];
        KNOWN.into_iter().find(|reason| reason.as_str() == name).map(CancelReason)
    }
}

impl<'de> Deserialize<'de> for CancelReason {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        CancelReason::of(&text).ok_or_else(|| {
            let expected = "one of \"user\", \"stock\", \"downstream\"";
            D::Error::invalid_value(Unexpected::Str(&text), &expected)
        })
    }
}
