//! The table of an event loop's connections. A token holds the number of its connection's slot, so
//! a lookup needs no hashing.
//!
//! Invariants:
//! - The table grows by one chunk at a time, and never moves an entry.
//! - A token also holds a serial number, so a late result cannot reach the next user of its slot.

use mio::Token;

/// The number of slots that are allocated together.
const CHUNK_SLOTS: usize = 1024;

/// The low bits of a token are its slot. They are enough for any number of file descriptors.
const SLOT_BITS: u32 = 31;

pub(super) struct Slab<T> {
    chunks: Vec<Box<[Slot<T>]>>,
    /// The head of the list of free slots. It equals the capacity if all slots are used.
    first_free: usize,
    len: usize,
}

enum Slot<T> {
    Used(Token, T),
    Free { next: usize },
}

impl<T> Slab<T> {
    pub(super) fn new() -> Self {
        Slab {
            chunks: Vec::new(),
            first_free: 0,
            len: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn capacity(&self) -> usize {
        self.chunks.len() * CHUNK_SLOTS
    }

    /// The token for the next insertion.
    pub(super) fn next_token(&self, serial: usize) -> Token {
        Token((serial << SLOT_BITS) | self.first_free)
    }

    /// Adds an entry under the token that [`Self::next_token`] has just returned.
    pub(super) fn insert(&mut self, token: Token, value: T) {
        let number = slot_of(token);
        if number == self.capacity() {
            let free = (1..=CHUNK_SLOTS).map(|n| Slot::Free { next: number + n });
            self.chunks.push(free.collect());
        }
        let slot = self.slot(number).expect("the slot's chunk was allocated");
        let Slot::Free { next } = std::mem::replace(slot, Slot::Used(token, value)) else {
            unreachable!("a new token names a free slot");
        };
        self.first_free = next;
        self.len += 1;
    }

    pub(super) fn get_mut(&mut self, token: Token) -> Option<&mut T> {
        let (own, value) = self.entry_at(slot_of(token))?;
        (own == token).then_some(value)
    }

    /// The entry in the slot `number`, unless that slot is free.
    pub(super) fn entry_at(&mut self, number: usize) -> Option<(Token, &mut T)> {
        match self.slot(number)? {
            Slot::Used(token, value) => Some((*token, value)),
            Slot::Free { .. } => None,
        }
    }

    pub(super) fn remove(&mut self, token: Token) -> Option<T> {
        self.get_mut(token)?;
        self.len -= 1;
        let next = std::mem::replace(&mut self.first_free, slot_of(token));
        match std::mem::replace(self.slot(slot_of(token))?, Slot::Free { next }) {
            Slot::Used(_, value) => Some(value),
            Slot::Free { .. } => None,
        }
    }

    fn slot(&mut self, number: usize) -> Option<&mut Slot<T>> {
        self.chunks
            .get_mut(number / CHUNK_SLOTS)?
            .get_mut(number % CHUNK_SLOTS)
    }
}

fn slot_of(token: Token) -> usize {
    token.0 % (1 << SLOT_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn insert(slab: &mut Slab<usize>, serial: usize) -> Token {
        let token = slab.next_token(serial);
        slab.insert(token, serial);
        token
    }

    #[test]
    fn the_table_grows_by_one_chunk_at_a_time() {
        let mut slab = Slab::new();
        let tokens: Vec<_> = (0..=4 * CHUNK_SLOTS)
            .map(|n| insert(&mut slab, n))
            .collect();
        assert_eq!(slab.capacity(), 5 * CHUNK_SLOTS);
        for (serial, token) in tokens.into_iter().enumerate() {
            assert_eq!(slab.remove(token), Some(serial));
        }
    }

    #[test]
    fn an_old_token_does_not_reach_the_next_user_of_its_slot() {
        let mut slab = Slab::new();
        let old = insert(&mut slab, 0);
        slab.remove(old);
        let new = insert(&mut slab, 1);
        assert_eq!(slot_of(old), slot_of(new));
        assert_eq!((slab.remove(old), slab.remove(new)), (None, Some(1)));
    }
}
