//! The tokens in effect, and each connection's cache of its last lookup.
//!
//! Invariant: a reload applies to the next request of every connection. Between reloads, a
//! connection that sends the same token again is authenticated from its cache, without hashing,
//! locking or writing to shared memory.

use std::fmt;
use std::future::pending;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use qiang_api::tokens::{TOKEN_BYTES_MAX, TOKEN_BYTES_MIN};
use subtle::ConstantTimeEq;
use tokio::sync::watch;

use super::identity::{TokenHash, hash_token};
use super::token_table::TokenTable;
use super::{ClientIdentity, Denied, Permission};

/// A token, zero-padded to the maximum length and stored as 128-bit words. Comparing words takes a
/// sixteenth as many steps as comparing bytes.
type Padded = [u128; TOKEN_BYTES_MAX / size_of::<u128>()];

/// The last token that a connection presented, and the result of its lookup.
#[derive(Default)]
pub(crate) struct TokenCache {
    token: Padded,
    length: usize,
    hash: TokenHash,
    /// The generation of the table in which `identity` was found. No table has generation 0.
    generation: u64,
    identity: ClientIdentity,
}

/// Omits the token.
impl fmt::Debug for TokenCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenCache").field("name", &self.identity.name()).finish_non_exhaustive()
    }
}

pub(super) struct Tokens {
    table: watch::Sender<TokenTable>,
    /// Incremented after each change of `table`.
    generation: AtomicU64,
    fingerprint: AtomicU32,
}

impl Tokens {
    pub(super) fn new(table: TokenTable) -> Self {
        Tokens {
            fingerprint: AtomicU32::new(table.fingerprint()),
            table: watch::Sender::new(table),
            generation: AtomicU64::new(1),
        }
    }

    pub(super) fn replace(&self, table: TokenTable) {
        self.fingerprint.store(table.fingerprint(), Ordering::Relaxed);
        self.table.send_replace(table);
        self.generation.fetch_add(1, Ordering::Release);
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(super) fn fingerprint(&self) -> u32 {
        self.fingerprint.load(Ordering::Relaxed)
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.table.borrow().warnings()
    }

    /// Looks up `token`, unless `cache` has a current result for it.
    pub(super) fn identify<'a>(
        &self,
        token: &[u8],
        cache: &'a mut TokenCache,
    ) -> &'a ClientIdentity {
        // A token file may list only the hash of a token, so the token's length cannot be checked
        // when the file is loaded. Check it here, or an empty token could be accepted.
        if !(TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&token.len()) {
            return &ClientIdentity::UnknownToken;
        }

        let padded = pad(token);
        // A gateway sends the tokens of different clients on one connection. Compare in constant
        // time, so that one client cannot learn another's token from the timing.
        if !bool::from(padded.ct_eq(&cache.token) & token.len().ct_eq(&cache.length)) {
            *cache = TokenCache {
                token: padded,
                length: token.len(),
                hash: hash_token(token),
                ..TokenCache::default()
            };
        }

        self.identify_again(cache)
    }

    /// The current identity of the token in `cache`.
    pub(super) fn identify_again<'a>(&self, cache: &'a mut TokenCache) -> &'a ClientIdentity {
        // Read the generation before the table. If a reload happens in between, the next call
        // repeats the lookup.
        let generation = self.generation();
        if cache.generation != generation && cache.length > 0 {
            cache.identity = self.table.borrow().find(&cache.hash);
            cache.generation = generation;
        }
        &cache.identity
    }

    /// Completes when the token with this hash no longer has `permission`.
    pub(super) fn revocation(
        &self,
        hash: TokenHash,
        permission: Permission,
    ) -> impl Future<Output = Denied> + use<> {
        let mut table = self.table.subscribe();
        async move {
            loop {
                let identity = table.borrow_and_update().find(&hash);
                if let Err(denied) = identity.check(permission) {
                    return denied;
                }

                if table.changed().await.is_err() {
                    return pending().await;
                }
            }
        }
    }
}

/// Pads a token of at most [`TOKEN_BYTES_MAX`] bytes.
fn pad(token: &[u8]) -> Padded {
    let mut bytes = [0; TOKEN_BYTES_MAX];
    bytes[..token.len()].copy_from_slice(token);
    let (words, _) = bytes.as_chunks();
    std::array::from_fn(|index| u128::from_ne_bytes(words[index]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef0123456789abcdef";

    fn admin_table() -> TokenTable {
        TokenTable::read(&toml::from_str(&format!("admin_tokens = \"{TOKEN}\"")).unwrap()).unwrap()
    }

    fn named_table() -> TokenTable {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("shop checkout {TOKEN}")).unwrap();
        let section = format!("tokens = \"@{}\"", file.path().display());
        TokenTable::read(&toml::from_str(&section).unwrap()).unwrap()
    }

    #[test]
    fn a_repeated_token_is_neither_hashed_nor_looked_up_again() {
        let tokens = Tokens::new(named_table());
        let mut cache = TokenCache::default();
        tokens.identify(TOKEN.as_bytes(), &mut cache);
        // Hashing or a lookup would overwrite these marks.
        (cache.hash, cache.identity) = ([7; 32], ClientIdentity::Local);
        let again = tokens.identify(TOKEN.as_bytes(), &mut cache);
        assert_eq!(*again, ClientIdentity::Local);
        assert_eq!(cache.hash, [7; 32]);
    }

    #[test]
    fn the_cache_serves_no_other_token_and_does_not_outlive_a_reload() {
        let tokens = Tokens::new(named_table());
        let mut cache = TokenCache::default();
        let mut name = |token: &str| {
            let identity = tokens.identify(token.as_bytes(), &mut cache);
            identity.name().map(str::to_owned)
        };
        for other in [format!("{TOKEN}\0"), TOKEN.to_uppercase(), String::new()] {
            assert_eq!(name(TOKEN).as_deref(), Some("shop"));
            assert_eq!(name(&other), None, "{other:?}");
        }
        tokens.replace(admin_table());
        assert_eq!(name(TOKEN).as_deref(), Some("admin_tokens"));
        tokens.replace(TokenTable::default());
        assert_eq!(name(TOKEN), None);
    }
}
