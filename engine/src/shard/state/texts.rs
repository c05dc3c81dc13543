//! An arena for short byte strings, with size classes and 32-bit addresses. An id of 16 bytes takes
//! 16 bytes.

use super::chunk::{ChunkedVec, Chunks};

/// Most size classes are this many bytes apart, so a string has at most three bytes of padding.
const STEP: usize = 4;

/// The number of size classes for short strings: up to 4, 8, … 60 bytes.
const SHORT_CLASSES: usize = 15;

/// The maximum string length of each long size class. Long ids are rare, so these classes are
/// further apart. Each long string is stored with a length prefix.
const LONG_TEXTS: [usize; 4] = [64, 80, 104, 128];

const CHUNK_TEXTS: usize = 1024;

/// The most strings that one record adds: an order id, and a pin and an IP address per item.
const RECORD_TEXTS_MAX: usize = 1 + 2 * crate::limits::ORDER_LINES_MAX;

const _: () = assert!(RECORD_TEXTS_MAX < CHUNK_TEXTS);

/// The bits of an address that hold a string's index within its size class.
const INDEX_BITS: u32 = 26;

const _: () = assert!(LONG_TEXTS[LONG_TEXTS.len() - 1] >= crate::limits::ID_BYTES_MAX);
const _: () = assert!(crate::limits::ID_BYTES_MAX <= u8::MAX as usize);
const _: () = assert!(crate::limits::ORDERS_MAX <= 1 << INDEX_BITS);

/// The address of a string: its class (4 bits), its padding (2 bits) and its index in the class.
/// For a long string, the class is 15 and the padding bits select the long class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct TextAddress(u32);

#[derive(Debug, Clone)]
struct Class {
    chunks: Chunks<u8>,
    used: u32,
    free: ChunkedVec<u32>,
}

/// The strings of one table.
#[derive(Debug, Clone)]
pub(crate) struct Texts {
    classes: Vec<Class>,
    /// The capacity of one class, in strings.
    class_texts_max: usize,
    /// Whether any class has allocated its last chunk.
    nearly_full: bool,
    /// The sum of the widths of the stored strings.
    bytes: usize,
}

impl TextAddress {
    fn class(self) -> usize {
        let class = (self.0 >> 28) as usize;
        if class < SHORT_CLASSES { class } else { class + self.padding() }
    }

    fn padding(self) -> usize {
        (self.0 >> INDEX_BITS & 3) as usize
    }

    fn index(self) -> usize {
        (self.0 & ((1 << INDEX_BITS) - 1)) as usize
    }
}

/// The size class for a string of this length.
fn class_of(bytes: usize) -> usize {
    if bytes <= SHORT_CLASSES * STEP {
        return bytes.div_ceil(STEP) - 1;
    }
    let long = LONG_TEXTS.iter().position(|longest| bytes <= *longest);
    SHORT_CLASSES + long.expect("ids were checked when they were made")
}

/// The bytes that one string takes in this size class.
fn width_of(class: usize) -> usize {
    match class.checked_sub(SHORT_CLASSES) {
        None => (class + 1) * STEP,
        Some(long) => 1 + LONG_TEXTS[long],
    }
}

impl Texts {
    pub(crate) fn new() -> Self {
        Self::of_size(1 << INDEX_BITS)
    }

    fn of_size(class_texts_max: usize) -> Self {
        let class = Class { chunks: Chunks::default(), used: 0, free: ChunkedVec::default() };
        Texts {
            classes: vec![class; SHORT_CLASSES + LONG_TEXTS.len()],
            class_texts_max,
            nearly_full: false,
            bytes: 0,
        }
    }

    /// Whether there is space for the strings of one more record, whatever their lengths. An
    /// order can add a pin and an address for each item. So a class can fill up before the shard
    /// reaches its order limit.
    pub(crate) fn has_capacity(&self) -> bool {
        let room = |class: &Class| {
            self.class_texts_max - class.used as usize + class.free.len() >= RECORD_TEXTS_MAX
        };
        !self.nearly_full || self.classes.iter().all(room)
    }

    /// Whether some class is almost full, so that the strings of several records may not fit.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.nearly_full
    }

    /// Stores `bytes`, which must be no longer than an id.
    pub(crate) fn insert(&mut self, bytes: &[u8]) -> TextAddress {
        assert!(!bytes.is_empty(), "ids were checked when they were made");
        let number = class_of(bytes.len());
        let width = width_of(number);
        self.bytes += width;

        let class = &mut self.classes[number];
        let index = class.free.pop().unwrap_or_else(|| {
            if class.used as usize == class.chunks.len() * CHUNK_TEXTS {
                class.chunks.grow();
                self.nearly_full |= class.chunks.len() * CHUNK_TEXTS >= self.class_texts_max;
            }

            assert!(
                (class.used as usize) < self.class_texts_max,
                "records that do not fit are refused"
            );
            class.used += 1;
            class.used - 1
        });

        let at = index as usize;
        let mut offset = at % CHUNK_TEXTS * width;
        class.chunks.take_slot(at / CHUNK_TEXTS, CHUNK_TEXTS * width);
        let chunk = class.chunks.items_mut(at / CHUNK_TEXTS);

        let (class, padding) = match number.checked_sub(SHORT_CLASSES) {
            None => (number, width - bytes.len()),
            Some(long) => {
                chunk[offset] = u8::try_from(bytes.len()).expect("an id is short");
                offset += 1;
                (SHORT_CLASSES, long)
            }
        };
        chunk[offset..offset + bytes.len()].copy_from_slice(bytes);

        let class = u32::try_from(class).expect("16 classes");
        let padding = u32::try_from(padding).expect("less than a step");
        TextAddress(class << 28 | padding << INDEX_BITS | index)
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        let kept = |class: &Class| class.used as usize - class.free.len();
        self.classes.iter().map(kept).sum()
    }

    /// The memory of the texts that are kept.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes at `text`.
    pub(crate) fn get(&self, text: TextAddress) -> &[u8] {
        let class = text.class();
        let width = width_of(class);
        let offset = text.index() % CHUNK_TEXTS * width;
        let chunk = self.classes[class].chunks.items(text.index() / CHUNK_TEXTS);
        let stored = &chunk[offset..][..width];

        if class < SHORT_CLASSES {
            &stored[..width - text.padding()]
        } else {
            &stored[1..=usize::from(stored[0])]
        }
    }

    pub(crate) fn remove(&mut self, text: TextAddress) {
        let index = u32::try_from(text.index()).expect("an index has 26 bits");
        let class = &mut self.classes[text.class()];
        class.chunks.free_slot(text.index() / CHUNK_TEXTS);
        class.free.push(index);
        self.bytes -= width_of(text.class());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_every_length_are_kept_as_they_were() {
        let mut texts = Texts::new();
        let all = [b'x'; crate::limits::ID_BYTES_MAX];
        let lengths = || (1..=all.len()).chain((1..=all.len()).rev());
        let kept: Vec<TextAddress> = lengths().map(|length| texts.insert(&all[..length])).collect();
        for (length, text) in lengths().zip(&kept) {
            assert_eq!(texts.get(*text), &all[..length]);
        }
        for text in kept {
            texts.remove(text);
        }
        assert_eq!((texts.len(), texts.bytes()), (0, 0));
    }

    #[test]
    fn empty_chunks_are_freed_except_for_one_spare() {
        let mut texts = Texts::new();
        let kept: Vec<_> = (0..3 * CHUNK_TEXTS).map(|_| texts.insert(b"a")).collect();
        assert_eq!(texts.bytes(), kept.len() * STEP);
        for text in kept {
            texts.remove(text);
        }
        let is_freed = [0, 1, 2].map(|number| texts.classes[0].chunks.items(number).is_empty());
        assert_eq!(is_freed, [true, true, false]);
    }

    #[test]
    fn a_full_class_is_noticed_while_a_record_still_fits() {
        let mut texts = Texts::of_size(2 * CHUNK_TEXTS);
        let mut kept = Vec::new();
        while texts.has_capacity() {
            kept.push(texts.insert(b"a-pin-of-14-by"));
        }
        assert_eq!(kept.len(), 2 * CHUNK_TEXTS - RECORD_TEXTS_MAX + 1);
        for _ in 1..RECORD_TEXTS_MAX {
            kept.push(texts.insert(b"order-000000014"));
        }
        assert!(!texts.has_capacity());
        assert_eq!(texts.get(kept[0]), b"a-pin-of-14-by");
        kept.drain(..RECORD_TEXTS_MAX).for_each(|text| texts.remove(text));
        assert!(texts.has_capacity());
    }
}
