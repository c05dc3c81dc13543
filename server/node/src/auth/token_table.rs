//! The configured tokens, indexed by their hashes.
//!
//! Invariant: a token has one name and one set of roles. The duration of a lookup depends only on
//! the token's hash, so a timing attack cannot reveal a token.

use std::collections::HashMap;
use std::sync::Arc;

use qiang_api::tokens;

use super::identity::{KnownToken, TokenHash, hash_token};
use super::token_line::{self, ADMIN_TOKENS};
use super::{AuthError, ClientIdentity, Role};
use crate::settings::node_config::HttpSection;

#[derive(Default)]
pub(super) struct TokenTable {
    tokens: HashMap<TokenHash, Arc<KnownToken>>,
    /// The settings whose files contain no token.
    empty_settings: Vec<&'static str>,
}

impl TokenTable {
    /// Reads the tokens of both settings.
    ///
    /// # Errors
    /// A file cannot be read, a token is invalid, or a token is given with different rights.
    pub(super) fn read(section: &HttpSection) -> Result<Self, AuthError> {
        let mut table = TokenTable::default();
        table.read_unnamed(section)?;

        let key = "http.tokens";
        let count =
            table.read_named(section).map_err(|source| AuthError::Tokens { key, source })?;
        if count == 0 && !section.tokens.is_empty() {
            table.empty_settings.push(key);
        }
        Ok(table)
    }

    fn read_unnamed(&mut self, section: &HttpSection) -> Result<(), AuthError> {
        let key = "http.admin_tokens";
        let list = &section.admin_tokens;
        let tokens = list.load().map_err(|source| AuthError::Tokens { key, source })?;
        if tokens.is_empty() && !list.is_empty() {
            self.empty_settings.push(key);
        }

        for token in tokens {
            let hash = hash_token(token.as_bytes());
            let name = ADMIN_TOKENS.to_owned();
            self.tokens
                .insert(hash, Arc::new(KnownToken { name, roles: Role::Admin.into(), hash }));
        }
        Ok(())
    }

    /// Returns the number of lines with a token.
    fn read_named(&mut self, section: &HttpSection) -> Result<usize, tokens::TokenError> {
        let mut count = 0;
        for path in section.tokens.files()? {
            for (number, line) in tokens::read_lines(path)? {
                token_line::parse(&line).and_then(|token| self.add(token)).map_err(|why| {
                    tokens::TokenError::Token {
                        given: format!("{}, line {number}", path.display()),
                        why,
                    }
                })?;
                count += 1;
            }
        }
        Ok(count)
    }

    fn add(&mut self, token: KnownToken) -> Result<(), String> {
        match self.tokens.get(&token.hash) {
            Some(known) if **known != token => Err(format!(
                "this token is already given as `{}`: list a token once, with all its roles",
                known.name
            )),
            _ => {
                self.tokens.insert(token.hash, Arc::new(token));
                Ok(())
            }
        }
    }

    pub(super) fn find(&self, hash: &TokenHash) -> ClientIdentity {
        self.tokens.get(hash).cloned().map_or(ClientIdentity::UnknownToken, ClientIdentity::Token)
    }

    /// A checksum of all tokens and their roles. It is 32 bits of one hash over the whole set, so
    /// it reveals no token's hash.
    pub(super) fn fingerprint(&self) -> u32 {
        let mut tokens: Vec<_> = self.tokens.values().collect();
        tokens.sort_unstable_by_key(|token| token.hash);

        let mut bytes = Vec::new();
        for token in tokens {
            bytes.extend(token.hash);
            bytes.extend(token.roles.names().join(",").bytes());
        }

        let hash = hash_token(&bytes);
        u32::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))
    }

    /// A warning for each setting that is configured but grants access to nobody.
    pub(super) fn warnings(&self) -> Vec<String> {
        let warning = |key| format!("the files of {key} contain no token, so they admit nobody");
        self.empty_settings.iter().map(warning).collect()
    }
}
