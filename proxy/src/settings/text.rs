//! Decodes text files as editors save them: UTF-8 with or without a byte order mark, or UTF-16 with one.
//!
//! Invariant: no error contains a part of the text, since it may be a secret.

pub(super) use everlock::internal::text::MARK;
pub(crate) use everlock::internal::text::{read_all, read_file};

/// The text of a file, without the byte order mark at its beginning. Line ends are not changed, unless all are CR.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    decode_secrets(bytes).map(|text| with_line_feeds(text.trim_start_matches(MARK)))
}

/// Replaces the line ends of a text that has only CR between its lines.
pub(super) fn with_line_feeds(text: &str) -> String {
    if trim(text).contains('\n') { text.to_owned() } else { text.replace('\r', "\n") }
}

/// Like [`decode`], but keeps the line ends and a mark of UTF-8, with which API keys may have been signed.
pub(super) fn decode_secrets(bytes: &[u8]) -> Result<String, String> {
    let text = everlock::internal::text::decode(bytes);
    let text = text.ok_or("it is not UTF-8 text: save the file as UTF-8")?;
    Ok(if bytes.starts_with(MARK.to_string().as_bytes()) { format!("{MARK}{text}") } else { text })
}

/// Removes white space and byte order marks from both ends. A variable has a mark if it was set from a file.
pub(crate) fn trim(text: &str) -> &str {
    text.trim_matches(|char: char| char.is_whitespace() || char == MARK)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Schlüssel 🔑\r\nvalue\r\n";

    fn as_utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn the_encodings_of_editors_give_the_same_text() {
        let marked = format!("{MARK}{TEXT}");
        for bytes in [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            as_utf16(&marked, u16::to_le_bytes),
            as_utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(TEXT), "{bytes:?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn other_encodings_are_refused() {
        let utf32 = "\u{feff}ab".chars().flat_map(|char| u32::from(char).to_le_bytes());
        for bytes in [
            b"Schl\xfcssel".to_vec(),
            as_utf16("# no mark", u16::to_le_bytes),
            b"\xff\xfea\0b".to_vec(),
            b"\xff\xfe\x00\xd8".to_vec(),
            utf32.collect(),
        ] {
            assert!(decode(&bytes).unwrap_err().contains("save the file as UTF-8"), "{bytes:?}");
        }
    }
}
