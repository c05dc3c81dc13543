//! Reads files that hold tokens, passwords or signing secrets.

use std::io;
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};

/// Reads a text file and removes its byte-order mark, so that the mark does not become part of a
/// secret. Windows editors put this invisible mark in front of UTF-8 text. UTF-16 is accepted too,
/// because `>` in Windows PowerShell writes it.
pub fn read(path: &Path) -> io::Result<String> {
    let bytes = std::fs::read(path)?;
    let (encoding, start) = Encoding::for_bom(&bytes).unwrap_or((UTF_8, 0));
    let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes[start..]);
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "the file is not UTF-8 text");
    // Concatenated files have a mark at the start of each part.
    Ok(text.ok_or_else(invalid)?.replace("\n\u{feff}", "\n"))
}

#[cfg(test)]
mod tests {
    use crate::tokens::TokenSource;

    #[test]
    fn a_byte_order_mark_is_not_part_of_a_token() {
        let text = "\u{feff}first\r\n\u{feff}second\r\n";
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes().to_vec(), utf16] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, bytes).unwrap();
            let tokens = TokenSource::File(file.path().to_owned()).read();
            assert_eq!(tokens.unwrap(), ["first", "second"]);
        }
    }
}
