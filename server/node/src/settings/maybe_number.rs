//! A numeric setting that may be unset. TOML has no null, so it is then an empty string.

use serde::{Deserialize, Serialize};

/// An optional number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Written", into = "Written")]
pub struct MaybeNumber(pub Option<u64>);

/// An environment variable gives the number as a string.
#[derive(Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a whole number from 0, or \"\"")]
enum Written {
    Number(u64),
    Text(String),
}

impl TryFrom<Written> for MaybeNumber {
    type Error = &'static str;

    fn try_from(written: Written) -> Result<Self, Self::Error> {
        let number = match written {
            Written::Number(number) => Some(number),
            Written::Text(text) if text.trim().is_empty() => return Ok(MaybeNumber(None)),
            // Parsed as TOML's type of integers, so that the setting can be printed.
            Written::Text(text) => {
                text.trim().parse::<i64>().ok().and_then(|number| number.try_into().ok())
            }
        };
        let number = number.ok_or("must be a whole number from 0, or empty")?;
        Ok(MaybeNumber(Some(number)))
    }
}

impl From<MaybeNumber> for Written {
    fn from(MaybeNumber(number): MaybeNumber) -> Self {
        number.map_or(Written::Text(String::new()), Written::Number)
    }
}
