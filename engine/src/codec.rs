//! The one place where values become bytes and back. Every encoding starts with a version byte, so
//! that the encoding behind it can be replaced without touching a caller, and a field can be added
//! to a value however deep it lies in others ([`Since`]).
//!
//! Invariant: bytes written by any released version decode to the same value for ever; the golden
//! files under `engine/tests/golden` hold one of each.

use std::cell::Cell;

use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::protocol;

/// The version of values in which no field is set that was added: bincode 2, little-endian,
/// variable-length integers. That of others is the protocol with which the latest of these came.
pub const VERSION: u8 = 1;

/// The first protocol that may add fields.
const ADDS_FROM: u16 = 13;

/// Far more than the largest value that is written at once, and what any machine can promise.
pub const DECODED_BYTES_MAX: usize = 1 << 30;

/// Why bytes could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// There are no bytes at all.
    #[error("nothing to decode: the value is empty")]
    Empty,
    /// Written by a newer version of qiang.
    #[error("encoding version {found} is not one that this binary knows: use a newer binary")]
    Newer {
        /// The version byte found.
        found: u8,
    },
    /// Not a value of this type.
    #[error("the bytes are not a value of the expected type: {0}")]
    Malformed(#[from] bincode::error::DecodeError),
    /// Bytes are left over behind the value.
    #[error("{bytes} bytes are left over behind the value")]
    Trailing {
        /// How many.
        bytes: usize,
    },
}

/// A field that came with a protocol. Values in which none such is set keep the bytes that they had
/// before, so whoever sets one sees to it that the cluster speaks that protocol.
///
/// It needs a version at the head of the bytes: it cannot be a part of what [`put`] writes, as
/// records are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Since<const PROTOCOL: u8, T>(pub Option<T>);

thread_local! {
    /// The version of the encoding that this thread is writing or reading, which serde has no way
    /// to hand down to a field. A field that needs a later one raises it.
    static UNDER_WAY: Cell<Option<u8>> = const { Cell::new(None) };
}

const NO_VERSION: &str = "a field that was added is in bytes without a version";

impl<const PROTOCOL: u8, T> Default for Since<PROTOCOL, T> {
    fn default() -> Self {
        Since(None)
    }
}

impl<const PROTOCOL: u8, T: Serialize> Serialize for Since<PROTOCOL, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        const { assert!(PROTOCOL != VERSION && is_known(PROTOCOL)) };
        match UNDER_WAY.get() {
            None => Err(serde::ser::Error::custom(NO_VERSION)),
            Some(version) if version >= PROTOCOL => self.0.serialize(serializer),
            Some(_) => {
                if self.0.is_some() {
                    UNDER_WAY.set(Some(PROTOCOL));
                }
                serializer.serialize_unit()
            }
        }
    }
}

impl<'de, const PROTOCOL: u8, T: Deserialize<'de>> Deserialize<'de> for Since<PROTOCOL, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match UNDER_WAY.get() {
            None => Err(serde::de::Error::custom(NO_VERSION)),
            Some(version) if version >= PROTOCOL => Option::deserialize(deserializer).map(Since),
            Some(_) => Ok(Since(None)),
        }
    }
}

const fn is_known(version: u8) -> bool {
    let protocol = version as u16;
    version == VERSION || ADDS_FROM <= protocol && protocol <= protocol::NEWEST
}

/// What `work` comes to within an encoding of this version, and the version that it needs.
fn within<T>(version: u8, work: impl FnOnce() -> T) -> (T, u8) {
    let outer = UNDER_WAY.replace(Some(version));
    let done = work();
    (done, UNDER_WAY.replace(outer).unwrap_or(version))
}

fn config() -> impl bincode::config::Config {
    bincode::config::standard()
}

/// Where encoded bytes go.
struct Out<'a>(&'a mut Vec<u8>);

impl Writer for Out<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Appends `value` to `out`, without a version byte: for values inside an encoding that has one.
pub fn put<T: Serialize>(value: &T, out: &mut Vec<u8>) {
    bincode::serde::encode_into_writer(value, Out(out), config())
        .expect("memory takes it, no map is of unknown length, and added fields have a version");
}

/// Takes one value off the front of `bytes`: the inverse of [`put`].
pub fn take<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, DecodeError> {
    let (value, used) = bincode::serde::decode_from_slice(bytes, config())?;
    *bytes = &bytes[used..];
    Ok(value)
}

/// Encodes `value` behind a version byte: the oldest that can say all of it.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut version = VERSION;
    loop {
        let mut out = vec![version];
        let ((), needed) = within(version, || put(value, &mut out));
        if needed == version {
            return out;
        }
        version = needed;
    }
}

/// Decodes what [`encode`] wrote, and no value larger than a gibibyte.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    decode_within::<DECODED_BYTES_MAX, T>(bytes)
}

/// Decodes what [`encode`] wrote if it needs no more than so many bytes of memory. Bytes that a
/// stranger made up may say that a text of any length follows, and room is made before it is read.
pub fn decode_within<const BYTES_MAX: usize, T: DeserializeOwned>(
    bytes: &[u8],
) -> Result<T, DecodeError> {
    match decode_front::<BYTES_MAX, T>(bytes)? {
        (value, []) => Ok(value),
        (_, rest) => Err(DecodeError::Trailing { bytes: rest.len() }),
    }
}

/// The same where more may follow, which is returned beside the value.
pub fn decode_front<const BYTES_MAX: usize, T: DeserializeOwned>(
    bytes: &[u8],
) -> Result<(T, &[u8]), DecodeError> {
    let (&version, bytes) = bytes.split_first().ok_or(DecodeError::Empty)?;
    if !is_known(version) {
        return Err(DecodeError::Newer { found: version });
    }
    let limited = bincode::config::standard().with_limit::<BYTES_MAX>();
    let (decoded, _) = within(version, || {
        bincode::serde::decode_from_slice(bytes, limited)
    });
    let (value, used) = decoded?;
    Ok((value, &bytes[used..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A value as a later version has it, between others.
    type Later = (u8, Vec<(String, Since<13, u16>)>, u8);

    fn later(added: [Option<u16>; 2]) -> Later {
        let inner = added.map(|added| ("a".to_owned(), Since(added)));
        (7, inner.into(), 9)
    }

    #[test]
    fn a_field_that_is_not_set_leaves_the_bytes_as_they_were() {
        let before = encode(&(7_u8, vec!["a", "a"], 9_u8));
        assert_eq!(encode(&later([None, None])), before);
        assert_eq!(decode::<Later>(&before).unwrap(), later([None, None]));
    }

    #[test]
    fn a_field_that_is_set_anywhere_is_named_at_the_head() {
        let value = later([None, Some(5)]);
        let bytes = encode(&value);
        assert_eq!(bytes, [13, 7, 2, 1, b'a', 0, 1, b'a', 1, 5, 9]);
        assert_eq!(decode::<Later>(&bytes).unwrap(), value);
        assert_eq!(encode(&7_u8), [VERSION, 7], "the next value is as ever");
    }

    #[test]
    fn fields_of_a_later_protocol_are_not_guessed_at() {
        let next = u8::try_from(protocol::NEWEST + 1).unwrap();
        let error = decode::<u8>(&[next, 7]).unwrap_err();
        assert!(matches!(error, DecodeError::Newer { found } if found == next));
        assert!(take::<Later>(&mut &encode(&later([None, None]))[1..]).is_err());
    }
}
