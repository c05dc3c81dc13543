//! Parses the keys of a buyer, such as a payment card, and the limits on them.
//!
//! Invariant: keys are sorted by name, each name occurs once, and every name starts with a letter.

use std::fmt;
use std::marker::PhantomData;

use qiang_engine::ids::{check_name, deserialize_id};
use qiang_engine::keys::RequestKey;
use qiang_engine::limits::{KEYS_MAX, NAME_BYTES_MAX, QUANTITY_MAX};
use qiang_engine::promotion::KeyLimit;
use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, Visitor};

use super::json::BoundedUint;

/// A JSON object of at most `MAX` fields. Each field name is the name of a key.
#[derive(Debug, PartialEq, Eq)]
pub struct ByKeyName<T, const MAX: usize>(Vec<(String, T)>);

impl<T, const MAX: usize> Default for ByKeyName<T, MAX> {
    fn default() -> Self {
        ByKeyName(Vec::new())
    }
}

impl<T, const MAX: usize> ByKeyName<T, MAX> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a field. The error says what is wrong with its name.
    pub fn insert(&mut self, name: &str, value: T) -> Result<(), String> {
        // A name must start with a letter. In the Redis protocol, `KEY` followed by a numeric name
        // could be mistaken for a promotion id followed by a quantity.
        if check_name(name).is_err() || !name.starts_with(|c: char| c.is_ascii_alphabetic()) {
            return Err(format!(
                "the name of a key is a letter followed by up to {} of the characters A-Z a-z 0-9 . _ : -",
                NAME_BYTES_MAX - 1
            ));
        }

        match self.0.binary_search_by(|(other, _)| other.as_str().cmp(name)) {
            Ok(_) => return Err(format!("the key {name} is given twice")),
            Err(_) if self.0.len() == MAX => return Err(too_many()),
            Err(at) => self.0.insert(at, (name.to_owned(), value)),
        }
        Ok(())
    }
}

fn too_many() -> String {
    format!("has more than {KEYS_MAX} keys")
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for ByKeyName<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct KeysVisitor<T, const MAX: usize>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for KeysVisitor<T, MAX> {
            type Value = ByKeyName<T, MAX>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object with one field for each key")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut keys = ByKeyName::default();
                while let Some((name, value)) = map.next_entry::<String, T>()? {
                    keys.insert(&name, value).map_err(A::Error::custom)?;
                }
                Ok(keys)
            }
        }

        deserializer.deserialize_map(KeysVisitor(PhantomData))
    }
}

/// The value of a key. It follows the rules for ids.
#[derive(PartialEq, Eq, Deserialize)]
pub struct KeyValue(#[serde(deserialize_with = "deserialize_id")] pub String);

impl fmt::Debug for KeyValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyValue").finish_non_exhaustive()
    }
}

/// The `keys` of a grab, an exchange or a settle.
pub type KeysBody = ByKeyName<KeyValue, KEYS_MAX>;

impl KeysBody {
    pub fn into_keys(self) -> Vec<RequestKey> {
        let key = |(name, KeyValue(value))| RequestKey { name, value };
        self.0.into_iter().map(key).collect()
    }
}

/// `limits.per_key`.
#[derive(Debug, Default)]
pub(super) struct KeyLimits(pub(super) Vec<KeyLimit>);

impl<'de> Deserialize<'de> for KeyLimits {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // To replace all keys, a merge patch lists the new keys and also sets the old keys to null.
        // So the object may have up to twice `KEYS_MAX` fields.
        type Patch = ByKeyName<Option<BoundedUint<1, QUANTITY_MAX>>, { 2 * KEYS_MAX }>;
        let limits: Vec<KeyLimit> = Patch::deserialize(deserializer)?
            .0
            .into_iter()
            .filter_map(|(name, units)| Some(KeyLimit { name, units: units?.u32() }))
            .collect();

        if limits.len() > KEYS_MAX {
            return Err(D::Error::custom(too_many()));
        }
        Ok(KeyLimits(limits))
    }
}
