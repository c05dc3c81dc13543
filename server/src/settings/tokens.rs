//! Tokens as people give them: written out, or `@` and the file that they are in, one a line.
//!
//! Invariant: a token that was given is never shown again, neither where
//! settings are printed nor in an error.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize, Serializer};

/// Fewest characters of a token: 128 bits in hexadecimal, which nobody guesses.
const TOKEN_BYTES_MIN: usize = 32;

/// Most characters of a token: twice of what any generator needs, and little to compare.
pub(crate) const TOKEN_BYTES_MAX: usize = 128;

/// What is shown in the place of a token. It has characters that no token
/// has, so it is never taken for one.
const REDACTED: &str = "<hidden>";

/// What a file begins with, where a token could stand.
const FILE: char = '@';

/// Why tokens cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file could not be read.
    #[error("cannot read tokens from {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// There is none in the file.
    #[error("{} holds no token: write one a line", path.display())]
    Empty {
        /// The file.
        path: PathBuf,
    },
    /// One of them is none.
    #[error("{given}: {why}")]
    Token {
        /// Where it stands, without it.
        given: String,
        /// What is wrong with it.
        why: String,
    },
}

/// A token, or the file that tokens are in.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum TokenSource {
    /// The token itself.
    Text(String),
    /// A file: a token a line; empty lines and those that begin with `#` do not count.
    File(PathBuf),
}

impl TokenSource {
    /// The tokens, whatever they look like; of a file at least one.
    pub(crate) fn read(&self) -> Result<Vec<String>, Error> {
        let path = match self {
            TokenSource::Text(text) => return Ok(vec![text.clone()]),
            TokenSource::File(path) => path.clone(),
        };
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(source) => return Err(Error::Read { path, source }),
        };
        let lines = text.lines().map(str::trim);
        let tokens: Vec<String> = lines
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(str::to_owned)
            .collect();
        if tokens.is_empty() {
            return Err(Error::Empty { path });
        }
        Ok(tokens)
    }

    /// The tokens, if all of them are good ones.
    fn load(&self) -> Result<Vec<String>, Error> {
        let tokens = self.read()?;
        for token in &tokens {
            check_token(token).map_err(|why| Error::Token {
                given: self.to_string(),
                why,
            })?;
        }
        Ok(tokens)
    }
}

impl From<&str> for TokenSource {
    fn from(text: &str) -> Self {
        match text.strip_prefix(FILE) {
            Some(path) => TokenSource::File(PathBuf::from(path)),
            None => TokenSource::Text(text.to_owned()),
        }
    }
}

impl fmt::Display for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TokenSource::Text(_) => f.write_str(REDACTED),
            TokenSource::File(path) => write!(f, "{FILE}{}", path.display()),
        }
    }
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The tokens of one role, as a node's settings give them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "StringOrList")]
pub struct TokenList(Vec<TokenSource>);

impl TokenList {
    /// Whether none is given.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks those that are written out; files are not looked at.
    ///
    /// # Errors
    /// One of them is no token.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let mut written = self
            .0
            .iter()
            .filter(|given| matches!(given, TokenSource::Text(_)));
        written.try_for_each(|given| given.load().map(drop))
    }

    /// All tokens, also those in files.
    ///
    /// # Errors
    /// A file cannot be read, or one of them is no token.
    pub(crate) fn load(&self) -> Result<Vec<String>, Error> {
        let loaded: Result<Vec<_>, _> = self.0.iter().map(TokenSource::load).collect();
        Ok(loaded?.concat())
    }
}

/// What is wrong with a token, without telling it.
fn check_token(token: &str) -> Result<(), String> {
    if token == REDACTED {
        let why = "this stands for a token that was not shown: write the token, or @ and the file that it is in";
        return Err(why.to_owned());
    }
    // The characters that RFC 6750 allows.
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
    if !token.bytes().all(allowed) {
        return Err("a token with characters other than A-Z a-z 0-9 - . _ ~ + / =".to_owned());
    }
    let length = token.len();
    if !(TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&length) {
        return Err(format!(
            "a token of {length} characters, where {TOKEN_BYTES_MIN} to {TOKEN_BYTES_MAX} are needed: \
             `openssl rand -hex 32` makes a good one"
        ));
    }
    Ok(())
}

/// One text with commas, as a variable has it, or a list of texts.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a token or a list of tokens")]
enum StringOrList {
    One(String),
    Several(Vec<String>),
}

impl From<StringOrList> for TokenList {
    fn from(texts: StringOrList) -> Self {
        let texts = match texts {
            StringOrList::One(text) => vec![text],
            StringOrList::Several(texts) => texts,
        };
        let given = texts.iter().flat_map(|text| text.split(',')).map(str::trim);
        TokenList(
            given
                .filter(|text| !text.is_empty())
                .map(TokenSource::from)
                .collect(),
        )
    }
}

/// One text that shows files, and of tokens only how many there are.
impl Serialize for TokenList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let shown: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        serializer.serialize_str(&shown.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef0123456789abcdef";

    fn list(toml: &str) -> TokenList {
        let table: toml::Table = toml::from_str(&format!("tokens = {toml}")).unwrap();
        TokenList::deserialize(table["tokens"].clone()).unwrap()
    }

    fn refused(list: &TokenList) -> String {
        let error = list.load().unwrap_err().to_string();
        assert!(!error.contains("secret"), "{error}");
        error
    }

    #[test]
    fn tokens_are_one_text_or_a_list_and_may_be_in_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display();
        std::fs::write(
            file.path(),
            format!("# of the shop\n{TOKEN}\r\n\n  {TOKEN}=\n"),
        )
        .unwrap();
        assert!(list("\"\"").is_empty() && list("[]").is_empty());
        assert_eq!(list(&format!("\"{TOKEN}\"")).load().unwrap(), [TOKEN]);
        let both = list(&format!("\"{TOKEN}, {TOKEN}\""));
        assert_eq!(both, list(&format!("[\"{TOKEN}\", \"{TOKEN}\"]")));
        let from_file = list(&format!("[\"@{path}\", \"{TOKEN}\"]"));
        assert_eq!(
            from_file.load().unwrap(),
            [TOKEN, &format!("{TOKEN}="), TOKEN]
        );
    }

    #[test]
    fn what_is_wrong_with_a_token_is_said_without_it() {
        assert!(refused(&list("\"secret\"")).contains("of 6 characters"));
        let long = "secret".repeat(30);
        assert!(
            refused(&list(&format!("[\"{TOKEN}\", \"{long}\"]"))).contains("of 180 characters")
        );
        let strange = format!("\"{TOKEN} secret\"");
        assert!(refused(&list(&strange)).contains("characters other than"));
        assert!(refused(&list("\"@/no/such/file\"")).contains("/no/such/file"));
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display().to_string();
        let in_file = list(&format!("\"@{path}\""));
        assert!(refused(&in_file).contains("holds no token"));
        std::fs::write(file.path(), format!("{TOKEN}\nsecret\n")).unwrap();
        let error = refused(&in_file);
        assert!(error.contains(&path), "{error}");
    }

    #[test]
    fn a_token_is_never_shown_and_what_is_shown_is_no_token() {
        let given = list(&format!("[\"{TOKEN}\", \"@/run/tokens\"]"));
        let shown = toml::Value::try_from(&given).unwrap();
        assert_eq!(shown.as_str(), Some("<hidden>,@/run/tokens"));
        assert!(!format!("{given:?}").contains(TOKEN));
        let again = TokenList::deserialize(shown).unwrap();
        let error = again.check().unwrap_err().to_string();
        assert!(error.contains("write the token"), "{error}");
    }
}
