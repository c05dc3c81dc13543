//! Reads the values of [`crate::codec`]'s encoding one at a time, without serde.
//!
//! Invariant: if a method returns a value, the codec decodes the same value from the same bytes.
//! Otherwise it returns `None`, and the caller leaves those bytes to the codec.

// A number is one byte below these markers, or a marker followed by a number of that size.
const U16_MARKER: u8 = 251;
const U32_MARKER: u8 = 252;
const U64_MARKER: u8 = 253;

/// Bytes that are still to be read.
pub(crate) struct ByteReader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> {
    /// Takes a value off the front of `bytes`. If `read` declines, `bytes` stays as it is.
    #[inline]
    pub(crate) fn attempt<T>(
        bytes: &mut &'a [u8],
        read: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<T> {
        let mut reader = ByteReader(bytes);
        let value = read(&mut reader)?;
        *bytes = reader.0;
        Some(value)
    }

    /// The bytes of a short string, such as an id. They are not validated.
    #[inline]
    pub(crate) fn take_text(&mut self) -> Option<&'a [u8]> {
        let length = self.take_small()?;
        self.0.split_off(..usize::from(length))
    }

    /// Skips a length or a variant index, if it has this value.
    #[inline]
    pub(crate) fn skip(&mut self, expected: u8) -> Option<()> {
        (self.take_small()? == expected).then_some(())
    }

    /// A length or a variant index that is stored in one byte.
    #[inline]
    pub(crate) fn take_small(&mut self) -> Option<u8> {
        let [byte] = self.take()?;
        (byte < U16_MARKER).then_some(byte)
    }

    #[inline]
    pub(crate) fn take_u32(&mut self) -> Option<u32> {
        match self.take()? {
            [small @ ..U16_MARKER] => Some(small.into()),
            [U16_MARKER] => Some(u16::from_le_bytes(self.take()?).into()),
            [U32_MARKER] => Some(u32::from_le_bytes(self.take()?)),
            _ => None,
        }
    }

    #[inline]
    pub(crate) fn take_u64(&mut self) -> Option<u64> {
        let [U64_MARKER, rest @ ..] = self.0 else {
            return self.take_u32().map(u64::from);
        };
        self.0 = rest;
        self.take().map(u64::from_le_bytes)
    }

    #[inline]
    pub(crate) fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }
}
