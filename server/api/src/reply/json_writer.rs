//! A fast JSON serializer for the responses of a sale. These responses consist mostly of constant
//! field names. serde_json scans each name for characters to escape on every call. This serializer
//! is inlined into each view's `Serialize` code, so writing a name takes only a few store
//! instructions.
//!
//! Invariant: the output equals that of serde_json. Types that no view uses, such as floats, are
//! not supported. If a value contains such a type, serde_json writes the whole value instead.

// Handwritten writers would duplicate each response's definition.

#![expect(clippy::inline_always, reason = "a field name is a constant only after inlining")]

use std::fmt;

use serde::ser::{Error, Impossible, SerializeMap, SerializeSeq, SerializeStruct};
use serde::{Serialize, Serializer};

const INFALLIBLE: &str = "writing to memory cannot fail, and all keys are strings";

/// The longest field name that this serializer supports.
const NAME_BYTES_MAX: usize = 32;

/// Appends `value` as JSON.
pub fn write_json(value: &(impl Serialize + ?Sized), out: &mut Vec<u8>) {
    let start = out.len();
    if value.serialize(JsonWriter(out)).is_err() {
        out.truncate(start);
        serde_json::to_writer(out, value).expect(INFALLIBLE);
    }
}

#[cold]
fn write_escaped(text: &str, out: &mut Vec<u8>) {
    serde_json::to_writer(out, text).expect(INFALLIBLE);
}

/// Whether any byte needs escaping. The loop has no early exit, so the compiler can vectorize it.
#[inline(always)]
#[expect(clippy::needless_bitwise_bool, reason = "a branch would prevent that")]
fn has_special(bytes: &[u8]) -> bool {
    let mut any = false;
    for byte in bytes {
        any |= (*byte < b' ') | (*byte == b'"') | (*byte == b'\\');
    }
    any
}

/// Whether a string needs no escaping. Most strings are short, so they are checked as two
/// overlapping chunks of constant size.
#[inline(always)]
fn is_plain(text: &[u8]) -> bool {
    let length = text.len();
    !match length {
        1..4 => has_special(&[text[0], text[length / 2], text[length - 1]]),
        4..8 => has_special(&text[..4]) || has_special(&text[length - 4..]),
        8..16 => has_special(&text[..8]) || has_special(&text[length - 8..]),
        16..32 => has_special(&text[..16]) || has_special(&text[length - 16..]),
        _ => has_special(text),
    }
}

/// Appends decimal digits.
pub(super) fn write_number(number: u64, out: &mut Vec<u8>) {
    if number < 10 {
        out.push(b'0' + number as u8);
    } else {
        out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    }
}

/// The value must be written by serde_json.
#[derive(Debug, thiserror::Error)]
#[error("the value has an unsupported shape")]
struct Unsupported;

impl Error for Unsupported {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Unsupported
    }
}

type Written = Result<(), Unsupported>;

/// Writes one value. It puts a comma after each element of an array or object, and then replaces
/// the last comma with the closing bracket. So it need not track which element is the first.
struct JsonWriter<'a>(&'a mut Vec<u8>);

impl JsonWriter<'_> {
    #[inline(always)]
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        value.serialize(JsonWriter(self.0))?;
        self.0.push(b',');
        Ok(())
    }

    #[inline]
    fn open(self, bracket: u8) -> Self {
        self.0.push(bracket);
        self
    }

    #[inline]
    fn close(self, bracket: u8) {
        match self.0.last_mut() {
            Some(last @ b',') => *last = bracket,
            _ => self.0.push(bracket),
        }
    }
}

/// Defines methods of [`Serializer`] that widen a number and call the method for the wider type.
macro_rules! widened {
    ($($method:ident($from:ty) => $wider:ident;)*) => {$(
        #[inline]
        fn $method(self, number: $from) -> Written {
            self.$wider(number.into())
        }
    )*};
}

/// Defines methods of [`Serializer`] that leave the value to serde_json.
macro_rules! unsupported {
    ($($method:ident$(<$value:ident>)?($($argument:ty),*) -> $result:ty;)*) => {$(
        fn $method$(<$value: Serialize + ?Sized>)?(self, $(_: $argument),*) -> Result<$result, Unsupported> {
            Err(Unsupported)
        }
    )*};
}

/// Marks the data types that no view uses as unsupported, so that serde_json writes them.
macro_rules! rare_shapes {
    () => {
        type SerializeTuple = Impossible<Self::Ok, Unsupported>;
        type SerializeTupleStruct = Impossible<Self::Ok, Unsupported>;
        type SerializeTupleVariant = Impossible<Self::Ok, Unsupported>;
        type SerializeStructVariant = Impossible<Self::Ok, Unsupported>;

        unsupported! {
            serialize_f32(f32) -> Self::Ok;
            serialize_f64(f64) -> Self::Ok;
            serialize_char(char) -> Self::Ok;
            serialize_bytes(&[u8]) -> Self::Ok;
            serialize_unit_struct(&'static str) -> Self::Ok;
            serialize_newtype_variant<T>(&'static str, u32, &'static str, &T) -> Self::Ok;
            serialize_tuple(usize) -> Self::SerializeTuple;
            serialize_tuple_struct(&'static str, usize) -> Self::SerializeTupleStruct;
            serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Self::SerializeTupleVariant;
            serialize_struct_variant(&'static str, u32, &'static str, usize) -> Self::SerializeStructVariant;
        }
    };
}

impl Serializer for JsonWriter<'_> {
    type Ok = ();
    type Error = Unsupported;
    type SerializeSeq = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;

    widened! {
        serialize_u8(u8) => serialize_u64;
        serialize_u16(u16) => serialize_u64;
        serialize_u32(u32) => serialize_u64;
        serialize_i8(i8) => serialize_i64;
        serialize_i16(i16) => serialize_i64;
        serialize_i32(i32) => serialize_i64;
    }

    rare_shapes!();

    #[inline]
    fn serialize_bool(self, value: bool) -> Written {
        if value {
            self.0.extend_from_slice(b"true");
        } else {
            self.0.extend_from_slice(b"false");
        }
        Ok(())
    }

    #[inline]
    fn serialize_u64(self, number: u64) -> Written {
        write_number(number, self.0);
        Ok(())
    }

    #[inline]
    fn serialize_i64(self, number: i64) -> Written {
        if number < 0 {
            self.0.push(b'-');
        }
        self.serialize_u64(number.unsigned_abs())
    }

    fn serialize_str(self, text: &str) -> Written {
        if is_plain(text.as_bytes()) {
            self.0.push(b'"');
            self.0.extend_from_slice(text.as_bytes());
            self.0.push(b'"');
        } else {
            write_escaped(text, self.0);
        }
        Ok(())
    }

    #[inline]
    fn serialize_unit(self) -> Written {
        self.0.extend_from_slice(b"null");
        Ok(())
    }

    #[inline]
    fn serialize_none(self) -> Written {
        self.serialize_unit()
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Written {
        value.serialize(self)
    }

    #[inline]
    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Written {
        self.serialize_str(variant)
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Written {
        value.serialize(self)
    }

    #[inline]
    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Unsupported> {
        Ok(self.open(b'['))
    }

    #[inline]
    fn serialize_map(self, _: Option<usize>) -> Result<Self, Unsupported> {
        Ok(self.open(b'{'))
    }

    #[inline]
    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Self, Unsupported> {
        // `RawValue` serializes as a struct with a special name that only serde_json understands.
        if name.starts_with('$') {
            return Err(Unsupported);
        }
        Ok(self.open(b'{'))
    }
}

impl SerializeSeq for JsonWriter<'_> {
    type Ok = ();
    type Error = Unsupported;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        self.element(value)
    }

    #[inline]
    fn end(self) -> Written {
        self.close(b']');
        Ok(())
    }
}

impl SerializeMap for JsonWriter<'_> {
    type Ok = ();
    type Error = Unsupported;

    #[inline(always)]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Written {
        let mut name = [b'_'; NAME_BYTES_MAX];
        let length = key.serialize(NameCopier(&mut name))?;
        if has_special(&name) {
            return Err(Unsupported);
        }

        let mut quoted = [b'"'; NAME_BYTES_MAX + 3];
        quoted[1..][..NAME_BYTES_MAX].copy_from_slice(&name);
        quoted[length + 1..][..2].copy_from_slice(b"\":");
        self.0.extend_from_slice(&quoted[..length + 3]);
        Ok(())
    }

    #[inline(always)]
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        self.element(value)
    }

    #[inline(always)]
    fn serialize_entry<K, V>(&mut self, key: &K, value: &V) -> Written
    where
        K: Serialize + ?Sized,
        V: Serialize + ?Sized,
    {
        self.serialize_key(key)?;
        self.element(value)
    }

    #[inline]
    fn end(self) -> Written {
        self.close(b'}');
        Ok(())
    }
}

impl SerializeStruct for JsonWriter<'_> {
    type Ok = ();
    type Error = Unsupported;

    #[inline(always)]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Written {
        self.serialize_entry(name, value)
    }

    #[inline]
    fn end(self) -> Written {
        self.close(b'}');
        Ok(())
    }
}

/// Copies a field name into a buffer and returns its length. A struct that uses `#[serde(flatten)]`
/// passes its field names as generic map keys, which need a serializer. This serializer is small
/// enough to be inlined, so the names remain compile-time constants.
struct NameCopier<'a>(&'a mut [u8; NAME_BYTES_MAX]);

impl Serializer for NameCopier<'_> {
    type Ok = usize;
    type Error = Unsupported;
    type SerializeSeq = Impossible<usize, Unsupported>;
    type SerializeMap = Self::SerializeSeq;
    type SerializeStruct = Self::SerializeSeq;

    #[inline]
    fn serialize_str(self, name: &str) -> Result<usize, Unsupported> {
        let copy = self.0.get_mut(..name.len()).ok_or(Unsupported)?;
        copy.copy_from_slice(name.as_bytes());
        Ok(name.len())
    }

    rare_shapes!();

    unsupported! {
        serialize_bool(bool) -> usize;
        serialize_u8(u8) -> usize;
        serialize_u16(u16) -> usize;
        serialize_u32(u32) -> usize;
        serialize_u64(u64) -> usize;
        serialize_i8(i8) -> usize;
        serialize_i16(i16) -> usize;
        serialize_i32(i32) -> usize;
        serialize_i64(i64) -> usize;
        serialize_unit() -> usize;
        serialize_none() -> usize;
        serialize_some<T>(&T) -> usize;
        serialize_unit_variant(&'static str, u32, &'static str) -> usize;
        serialize_newtype_struct<T>(&'static str, &T) -> usize;
        serialize_seq(Option<usize>) -> Self::SerializeSeq;
        serialize_map(Option<usize>) -> Self::SerializeMap;
        serialize_struct(&'static str, usize) -> Self::SerializeStruct;
    }
}

#[cfg(test)]
mod tests;
