//! Splits Rust source into tokens, as far as finding paths needs it. Comments are dropped.

#[derive(Clone, Copy)]
pub struct Token<'a> {
    /// A word, `::`, a whole literal with its quotes, or any other single character.
    pub text: &'a str,
    pub line: usize,
}

impl Token<'_> {
    pub fn is_word(&self) -> bool {
        self.text.chars().all(is_word_char)
    }
}

pub fn tokenize(source: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let mut line = 1;
    let mut rest = source;
    while let Some(first) = rest.chars().next() {
        let (text, after) = rest.split_at(token_len(first, rest));
        if !first.is_whitespace() && !text.starts_with("//") && !text.starts_with("/*") {
            tokens.push(Token { text, line });
        }
        line += text.matches('\n').count();
        rest = after;
    }
    tokens
}

fn token_len(first: char, rest: &str) -> usize {
    let until = |ends: fn(char) -> bool| rest.find(ends).unwrap_or(rest.len());
    match first {
        '/' if rest.starts_with("//") => until(|next| next == '\n'),
        '/' if rest.starts_with("/*") => comment_len(rest),
        ':' if rest.starts_with("::") => 2,
        '"' => quoted_len(first, rest),
        // Any other apostrophe starts a lifetime.
        '\'' if rest.starts_with("'\\") || rest.chars().nth(2) == Some('\'') => {
            quoted_len(first, rest)
        }
        _ if first.is_whitespace() => until(|next| !next.is_whitespace()),
        _ if is_word_char(first) => {
            raw_string_len(rest).unwrap_or_else(|| until(|next| !is_word_char(next)))
        }
        _ => first.len_utf8(),
    }
}

fn is_word_char(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// The length of a block comment, which may contain others.
fn comment_len(rest: &str) -> usize {
    let mut len = 2;
    loop {
        match &rest.as_bytes()[len..len + 2] {
            b"*/" => return len + 2,
            b"/*" => len += comment_len(&rest[len..]),
            _ => len += 1,
        }
    }
}

fn quoted_len(quote: char, rest: &str) -> usize {
    let mut is_escaped = false;
    for (index, character) in rest.char_indices().skip(1) {
        if character == quote && !is_escaped {
            return index + 1;
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    rest.len()
}

fn raw_string_len(rest: &str) -> Option<usize> {
    let after_prefix = rest.strip_prefix('r').or_else(|| rest.strip_prefix("br"))?;
    let content = after_prefix.trim_start_matches('#').strip_prefix('"')?;
    let hashes = after_prefix.len() - content.len() - 1;
    let end = format!("\"{}", "#".repeat(hashes));
    Some(rest.len() - content.len() + content.find(&end)? + end.len())
}
