//! Escapes the characters with which users' text could change the text around it.
//!
//! These are control characters, line separators, and the marks that set the direction of text. They are
//! written as in JSON (`\u202e`), so a line of JSON keeps its meaning.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Text that has to stay within its line, such as a key or a note.
pub(crate) fn line(text: &str) -> Cow<'_, str> {
    escaped(text, is_special)
}

/// Like [`line`], but keeps line breaks and tabs.
pub(crate) fn lines(text: &str) -> Cow<'_, str> {
    escaped(text, |char| is_special(char) && !matches!(char, '\n' | '\t'))
}

/// Joiners are not included, since Persian, Indic scripts and emoji need them.
fn is_special(char: char) -> bool {
    let is_mark = matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}');
    char.is_control()
        || is_mark
        || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{206f}')
}

fn escaped(text: &str, needs_escape: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::new();
    for char in text.chars() {
        if needs_escape(char) {
            let _ = write!(shown, "\\u{:04x}", u32::from(char));
        } else {
            shown.push(char);
        }
    }
    Cow::Owned(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_characters_that_affect_other_text_are_escaped() {
        let text = "a\u{202e}b\u{1b}[2J\r\u{9b}\u{2067}\u{2028}\n";
        assert_eq!(line(text), r"a\u202eb\u001b[2J\u000d\u009b\u2067\u2028\u000a");
        assert_eq!(lines("a\u{200f}\tb\n"), "a\\u200f\tb\n");
        for text in ["größe", "锁", "שלום", "می\u{200c}خواهم", "👩\u{200d}💻"] {
            assert_eq!(line(text), text);
        }
    }

    #[test]
    fn json_keeps_its_meaning() {
        let value = serde_json::json!({"k\u{202e}": "\\\u{202e}\u{7f}\u{85}\n"});
        let shown = lines(&value.to_string()).into_owned();
        assert!(shown.is_ascii(), "{shown}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&shown).unwrap(), value);
    }
}
