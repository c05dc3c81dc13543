//! Tokens in settings. A token is given either literally or as `@PATH`. The file at that path has
//! one token per line.
//!
//! Invariant: a token never appears in printed settings or in an error message.

use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize, Serializer};

/// Minimum token length: 128 bits in hexadecimal, too many to guess.
pub const TOKEN_BYTES_MIN: usize = 32;

/// Maximum token length: twice what any generator needs, and still cheap to compare.
pub const TOKEN_BYTES_MAX: usize = 128;

/// The placeholder printed instead of a token. It has characters that are invalid in tokens, so it
/// is never accepted as a token.
const REDACTED: &str = "<hidden>";

/// The prefix that marks a file path instead of a token.
const FILE: char = '@';

/// Why tokens cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The file could not be read.
    #[error("cannot read tokens from {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// A client's token file contains no token.
    #[error("{} holds no token: write one per line", path.display())]
    Empty {
        /// The file.
        path: PathBuf,
    },
    /// A token is invalid.
    #[error("{given}: {why}")]
    Token {
        /// The token's source, without the token itself.
        given: String,
        /// What is wrong with it.
        why: String,
    },
}

/// A token, or the file that tokens are in.
#[derive(Clone, PartialEq, Eq)]
pub enum TokenSource {
    /// The token itself.
    Text(String),
    /// A file with one token per line. Empty lines and lines starting with `#` are ignored.
    File(PathBuf),
}

impl TokenSource {
    /// Reads a client's tokens without validating them. A file must contain at least one.
    pub fn read(&self) -> Result<Vec<String>, TokenError> {
        let tokens = self.read_all()?;
        match (self, tokens.first()) {
            (TokenSource::File(path), None) => Err(TokenError::Empty { path: path.clone() }),
            (TokenSource::File(_), Some(first)) if first.contains(char::is_whitespace) => {
                let why = "expected only a token on the line; a node's file of named tokens cannot be used here";
                Err(TokenError::Token { given: self.to_string(), why: why.to_owned() })
            }
            _ => Ok(tokens),
        }
    }

    fn read_all(&self) -> Result<Vec<String>, TokenError> {
        Ok(match self {
            TokenSource::Text(text) => vec![text.clone()],
            TokenSource::File(path) => {
                read_lines(path)?.into_iter().map(|(_, line)| line).collect()
            }
        })
    }

    /// Reads and validates a node's tokens. An empty file is allowed, so that an operator can
    /// revoke the last token in a file.
    fn load(&self) -> Result<Vec<String>, TokenError> {
        let tokens = self.read_all()?;
        for token in &tokens {
            check_token(token).map_err(|why| TokenError::Token { given: self.to_string(), why })?;
        }
        Ok(tokens)
    }
}

/// Returns the lines of a token file, each with its line number. Skips empty lines and comments.
///
/// # Errors
/// The file cannot be read.
pub fn read_lines(path: &Path) -> Result<Vec<(usize, String)>, TokenError> {
    let text = super::secret_file::read(path)
        .map_err(|source| TokenError::Read { path: path.to_owned(), source })?;
    Ok((1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        .map(|(number, line)| (number, line.to_owned()))
        .collect())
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

/// The tokens and token files of one setting.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "UnparsedTokens")]
pub struct TokenList(Vec<TokenSource>);

impl TokenList {
    /// Whether no token is configured.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Validates the literal tokens, without reading files.
    ///
    /// # Errors
    /// A token is invalid.
    pub fn check(&self) -> Result<(), TokenError> {
        self.0
            .iter()
            .filter(|source| matches!(source, TokenSource::Text(_)))
            .try_for_each(|source| source.load().map(drop))
    }

    /// The paths of a setting that takes only files.
    ///
    /// # Errors
    /// An entry is not a file.
    pub fn files(&self) -> Result<Vec<&Path>, TokenError> {
        self.0
            .iter()
            .map(|source| match source {
                TokenSource::File(path) => Ok(path.as_path()),
                TokenSource::Text(_) => Err(TokenError::Token {
                    given: source.to_string(),
                    why: "write @ and the path of a file with lines of NAME ROLE TOKEN".to_owned(),
                }),
            })
            .collect()
    }

    /// Loads all tokens, including those in files.
    ///
    /// # Errors
    /// A file cannot be read, or a token is invalid.
    pub fn load(&self) -> Result<Vec<String>, TokenError> {
        let tokens = self.0.iter().map(TokenSource::load).collect::<Result<Vec<_>, _>>()?;
        Ok(tokens.concat())
    }
}

/// Validates a token. The error does not include the token.
pub fn check_token(token: &str) -> Result<(), String> {
    if token == REDACTED {
        let why = "this is the placeholder for a hidden token: write the token, or @ and the path of a token file";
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

/// A comma-separated string, as in an environment variable, or a list of strings.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a token or a list of tokens")]
enum UnparsedTokens {
    One(String),
    Several(Vec<String>),
}

impl From<UnparsedTokens> for TokenList {
    fn from(texts: UnparsedTokens) -> Self {
        let texts = match texts {
            UnparsedTokens::One(text) => vec![text],
            UnparsedTokens::Several(texts) => texts,
        };

        let sources = texts
            .iter()
            .flat_map(|text| text.split(','))
            .map(str::trim)
            .filter(|text| !text.is_empty())
            .map(TokenSource::from)
            .collect();
        TokenList(sources)
    }
}

/// Serializes to one comma-separated string. File paths are shown, and each literal token is
/// replaced by a placeholder.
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
    fn tokens_are_a_string_or_a_list_and_may_be_in_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display();
        std::fs::write(file.path(), format!("# of the shop\n{TOKEN}\r\n\n  {TOKEN}=\n")).unwrap();
        assert!(list("\"\"").is_empty() && list("[]").is_empty());
        assert_eq!(list(&format!("\"{TOKEN}\"")).load().unwrap(), [TOKEN]);
        let both = list(&format!("\"{TOKEN}, {TOKEN}\""));
        assert_eq!(both, list(&format!("[\"{TOKEN}\", \"{TOKEN}\"]")));
        let from_file = list(&format!("[\"@{path}\", \"{TOKEN}\"]"));
        assert_eq!(from_file.load().unwrap(), [TOKEN, &format!("{TOKEN}="), TOKEN]);
    }

    #[test]
    fn token_errors_do_not_reveal_the_token() {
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
        std::fs::write(file.path(), format!("{TOKEN}\nsecret\n")).unwrap();
        let error = refused(&in_file);
        assert!(error.contains(&path), "{error}");
    }

    #[test]
    fn a_clients_file_must_start_with_a_plain_token() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let source = TokenSource::File(file.path().to_owned());
        let error = || source.read().unwrap_err().to_string();
        assert!(error().contains("holds no token"));
        std::fs::write(&file, format!("shop checkout {TOKEN}")).unwrap();
        assert!(error().contains("named tokens") && !error().contains(TOKEN));
    }

    #[test]
    fn tokens_are_redacted_and_the_placeholder_is_rejected() {
        let given = list(&format!("[\"{TOKEN}\", \"@/run/tokens\"]"));
        let shown = toml::Value::try_from(&given).unwrap();
        assert_eq!(shown.as_str(), Some("<hidden>,@/run/tokens"));
        assert!(!format!("{given:?}").contains(TOKEN));
        let again = TokenList::deserialize(shown).unwrap();
        let error = again.check().unwrap_err().to_string();
        assert!(error.contains("write the token"), "{error}");
    }
}
