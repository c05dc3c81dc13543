//! Reads a duration or a size, which is a number or a string with a unit. Both print as numbers.

use qiang_api::units;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::maybe_number::MaybeNumber;

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a whole number from 0, or a string with a unit")]
enum Written {
    Number(u64),
    Text(String),
}

impl Written {
    fn parse<T: TryFrom<i64>, E: Error>(
        self,
        parse: fn(&str) -> Result<u64, String>,
    ) -> Result<T, E> {
        let number = match self {
            Written::Number(number) => number,
            Written::Text(text) => parse(&text).map_err(E::custom)?,
        };

        // It must fit TOML's type of integers, so that the setting can be printed.
        i64::try_from(number)
            .ok()
            .and_then(|number| number.try_into().ok())
            .ok_or_else(|| E::custom("must be a smaller whole number"))
    }
}

pub(super) fn milliseconds<'de, D: Deserializer<'de>>(value: D) -> Result<u64, D::Error> {
    Written::deserialize(value)?.parse(units::milliseconds)
}

pub(super) fn maybe_milliseconds<'de, D: Deserializer<'de>>(
    value: D,
) -> Result<MaybeNumber, D::Error> {
    match Written::deserialize(value)? {
        Written::Text(text) if text.trim().is_empty() => Ok(MaybeNumber(None)),
        written => Ok(MaybeNumber(Some(written.parse(units::milliseconds)?))),
    }
}

pub(super) fn bytes<'de, D: Deserializer<'de>, T: TryFrom<i64>>(value: D) -> Result<T, D::Error> {
    Written::deserialize(value)?.parse(units::bytes)
}
