//! Binary encoding and decoding of all values. Every encoding starts with a version byte. So the
//! format can be replaced without changing callers, and a field can be added to a value at any
//! nesting depth: [`Since`] for a stored value, and [`SentSince`] for a message between members.
//!
//! Invariant: the bytes of any release always decode to the same value. For a message between
//! members, that holds only for the releases that can still be members. The golden files under
//! `engine/tests/golden` and `raft/tests/golden` hold one example of each kind.

use std::cell::Cell;

use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::protocol;

/// The encoding version of values in which no added field is set: bincode 2, little-endian, with
/// variable-length integers. Any other value uses the protocol number of the newest added field
/// that is set.
pub const VERSION: u8 = 1;

/// The first protocol version that can have added fields.
const ADDED_FIELDS_PROTOCOL_MIN: u16 = 13;

/// Memory limit for decoding one value. It is far above the largest value that qiang writes, and
/// small enough for any machine to allocate.
pub const DECODED_BYTES_MAX: usize = 1 << 30;

#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("cannot decode the value: it is empty")]
    Empty,
    /// Written by a newer version of qiang.
    #[error("encoding version {found} is not supported by this binary: use a newer binary")]
    Newer {
        /// The version byte found.
        found: u8,
    },
    /// The bytes are not a value of this type.
    #[error("the bytes are not a value of the expected type: {0}")]
    Malformed(#[from] bincode::error::DecodeError),
    /// Bytes remain after the value.
    #[error("the value is followed by {bytes} unexpected bytes")]
    Trailing {
        /// The number of remaining bytes.
        bytes: usize,
    },
}

/// An optional field of a value that other releases read: a stored value, a handshake, or a message
/// of discovery. It is encoded like [`SentSince`], but its encoding can never change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent, bound(serialize = "T: Serialize", deserialize = "T: Deserialize<'de>"))]
pub struct Since<const PROTOCOL: u16, T>(#[serde(with = "SentSince::<PROTOCOL>")] pub Option<T>);

impl<const PROTOCOL: u16, T> Default for Since<PROTOCOL, T> {
    fn default() -> Self {
        Since(None)
    }
}

/// The encoding of an `Option` that only `PROTOCOL` and later protocols have. Name it in the
/// field's `#[serde(with)]`. Under a lower version byte, the field takes no bytes and is `None`.
/// Set it only once the cluster uses that protocol.
///
/// The field needs a version byte at the start of the encoding. [`put`] writes no such byte, so
/// records and other values that it writes cannot have this field.
pub struct SentSince<const PROTOCOL: u16>;

thread_local! {
    /// The encoding version that this thread is writing or reading. It is a thread-local because
    /// serde cannot pass context to a field. Writing a newer field raises the version.
    static CURRENT_VERSION: Cell<Option<u8>> = const { Cell::new(None) };
}

const NO_VERSION: &str = "an added field needs an encoding with a version byte";

impl<const PROTOCOL: u16> SentSince<PROTOCOL> {
    /// The version byte of an encoding in which this field is the newest that is set.
    const VERSION: u8 = {
        let version = PROTOCOL as u8;
        assert!(version as u16 == PROTOCOL && version != VERSION && is_known(version));
        version
    };

    pub fn serialize<T: Serialize, S: Serializer>(
        field: &Option<T>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        match CURRENT_VERSION.get() {
            None => Err(serde::ser::Error::custom(NO_VERSION)),
            Some(version) if version >= Self::VERSION => field.serialize(serializer),
            Some(_) => {
                if field.is_some() {
                    CURRENT_VERSION.set(Some(Self::VERSION));
                }
                serializer.serialize_unit()
            }
        }
    }

    pub fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<T>, D::Error> {
        match CURRENT_VERSION.get() {
            None => Err(serde::de::Error::custom(NO_VERSION)),
            Some(version) if version >= Self::VERSION => Option::deserialize(deserializer),
            Some(_) => Ok(None),
        }
    }
}

const fn is_known(version: u8) -> bool {
    let protocol = version as u16;
    version == VERSION || ADDED_FIELDS_PROTOCOL_MIN <= protocol && protocol <= protocol::NEWEST
}

/// Runs `work` with this encoding version. Returns the result and the version that `work` needs.
fn with_version<T>(version: u8, work: impl FnOnce() -> T) -> (T, u8) {
    let outer = CURRENT_VERSION.replace(Some(version));
    let done = work();
    (done, CURRENT_VERSION.replace(outer).unwrap_or(version))
}

/// Appends encoded bytes to a vector.
struct VecWriter<'a>(&'a mut Vec<u8>);

impl Writer for VecWriter<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Appends `value` to `out` without a version byte. Use it inside an encoding that has one.
pub fn put<T: Serialize>(value: &T, out: &mut Vec<u8>) {
    bincode::serde::encode_into_writer(value, VecWriter(out), bincode::config::standard()).expect(
        "writing to memory cannot fail, all lengths are known, and added fields are versioned",
    );
}

/// Takes one value off the front of `bytes`: the inverse of [`put`].
pub fn take<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, DecodeError> {
    let limited = bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();
    let (value, used) = bincode::serde::decode_from_slice(bytes, limited)?;
    *bytes = &bytes[used..];
    Ok(value)
}

/// Encodes a value that is stored, or sent to a node that may not be a member. It gets the oldest
/// version byte that can represent it, so that every release that knows its fields can read it.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_from(VERSION, value)
}

/// Encodes a request or a response between two members of a cluster. Its version byte is at least
/// [`protocol::PREVIOUS`], which every member can read. So a later release need not decode the
/// shapes of earlier protocols.
pub fn encode_message<T: Serialize>(value: &T) -> Vec<u8> {
    encode_from(protocol::PREVIOUS as u8, value)
}

/// Encodes `value` with this version, or with a later one if a field that is set needs it.
fn encode_from<T: Serialize>(mut version: u8, value: &T) -> Vec<u8> {
    loop {
        let mut out = vec![version];
        let ((), needed) = with_version(version, || put(value, &mut out));
        if needed == version {
            return out;
        }
        version = needed;
    }
}

/// Decodes what [`encode`] or [`encode_message`] wrote. Fails for a value larger than 1 GiB.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    decode_within::<DECODED_BYTES_MAX, T>(bytes)
}

/// Decodes what [`encode`] wrote, using at most `BYTES_MAX` bytes of memory. Untrusted input can
/// claim any string length, and the decoder would allocate that much in advance.
pub fn decode_within<const BYTES_MAX: usize, T: DeserializeOwned>(
    bytes: &[u8],
) -> Result<T, DecodeError> {
    match decode_front::<BYTES_MAX, T>(bytes)? {
        (value, []) => Ok(value),
        (_, rest) => Err(DecodeError::Trailing { bytes: rest.len() }),
    }
}

/// Like [`decode_within`], but allows trailing bytes and returns them with the value.
pub fn decode_front<const BYTES_MAX: usize, T: DeserializeOwned>(
    bytes: &[u8],
) -> Result<(T, &[u8]), DecodeError> {
    let (&version, bytes) = bytes.split_first().ok_or(DecodeError::Empty)?;
    if !is_known(version) {
        return Err(DecodeError::Newer { found: version });
    }

    let limited = bincode::config::standard().with_limit::<BYTES_MAX>();
    let (decoded, _) = with_version(version, || bincode::serde::decode_from_slice(bytes, limited));
    let (value, used) = decoded?;
    Ok((value, &bytes[used..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A value with added fields, nested between other values.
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
    fn a_nested_field_that_is_set_raises_the_version_byte() {
        let value = later([None, Some(5)]);
        let bytes = encode(&value);
        assert_eq!(bytes, [13, 7, 2, 1, b'a', 0, 1, b'a', 1, 5, 9]);
        assert_eq!(decode::<Later>(&bytes).unwrap(), value);
        assert_eq!(encode(&7_u8), [VERSION, 7], "the next value is as ever");
    }

    #[test]
    fn a_message_has_every_field_of_the_previous_protocol() {
        let value = later([None, None]);
        let bytes = encode_message(&value);
        assert_eq!(bytes, [protocol::PREVIOUS as u8, 7, 2, 1, b'a', 0, 1, b'a', 0, 9]);
        assert_eq!(decode::<Later>(&bytes).unwrap(), value);
    }

    #[test]
    fn a_string_that_claims_a_huge_length_is_rejected() {
        let mut length = Vec::new();
        put(&u64::MAX, &mut length);
        assert!(take::<String>(&mut &length[..]).is_err());
    }

    #[test]
    fn an_unknown_version_is_rejected() {
        let next = u8::try_from(protocol::NEWEST + 1).unwrap();
        let error = decode::<u8>(&[next, 7]).unwrap_err();
        assert!(matches!(error, DecodeError::Newer { found } if found == next));
        assert!(take::<Later>(&mut &encode(&later([None, None]))[1..]).is_err());
    }
}
