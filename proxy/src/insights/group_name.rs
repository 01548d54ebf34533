//! Names the group of a key, by replacing the parts that count or identify.
//!
//! A UUID becomes `{uuid}`, a hexadecimal word of 16 or more digits `{hex}`, and any other number `#`. So
//! `order:1041:pay` and `order:7:pay` are in the group `order:#:pay`.

use uuid::Uuid;

/// Longer names are cut off, and end with `…`.
const MAX_BYTES: usize = 96;
const UUID_BYTES: usize = 36;
const MIN_HEX_DIGITS: usize = 16;

pub(super) fn group_name(key: &str) -> String {
    let mut name = String::new();
    let (mut rest, mut is_in_word) = (key, false);
    while let Some(first) = rest.chars().next().filter(|_| name.len() <= MAX_BYTES) {
        let id = if is_in_word { None } else { identifier(rest) };
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let (text, length) = match id {
            Some(id) => id,
            None if digits > 0 => ("#", digits),
            None => (&rest[..first.len_utf8()], first.len_utf8()),
        };
        name.push_str(text);
        (rest, is_in_word) = (&rest[length..], first.is_ascii_alphanumeric());
    }
    if name.len() > MAX_BYTES {
        name.truncate(name.floor_char_boundary(MAX_BYTES));
        name.push('…');
    }
    name
}

/// The replacement and the length of the id at the start of a text.
fn identifier(text: &str) -> Option<(&'static str, usize)> {
    let continues = |rest: &str| rest.starts_with(|next: char| next.is_ascii_alphanumeric());
    if let Some((uuid, rest)) = text.split_at_checked(UUID_BYTES)
        && !continues(rest)
        && Uuid::try_parse(uuid).is_ok()
    {
        return Some(("{uuid}", UUID_BYTES));
    }
    let (word, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_hexdigit).count());
    let digits = word.bytes().filter(u8::is_ascii_digit).count();
    let is_id = word.len() >= MIN_HEX_DIGITS && (1..word.len()).contains(&digits);
    (is_id && !continues(rest)).then_some(("{hex}", word.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_ids_are_replaced() {
        for (key, expected) in [
            ("order:1041:pay", "order:#:pay"),
            ("a1b22", "a#b#"),
            ("u/0195b2a4-7c1e-7d7e-8f2a-1d0c5b6a7e8f/x", "u/{uuid}/x"),
            ("0195B2A4-7C1E-7D7E-8F2A-1D0C5B6A7E8F", "{uuid}"),
            ("blob:9f86d081884c7d659a2feaa0c55ad015", "blob:{hex}"),
            ("12345678901234567890", "#"),
            ("deadbeefdeadbeef", "deadbeefdeadbeef"),
            ("größe-12", "größe-#"),
            ("0195b2a4-7c1e", "#b#a#-#c#e"),
            (&"锁".repeat(100), &format!("{}…", "锁".repeat(32))),
        ] {
            assert_eq!(group_name(key), expected, "{key}");
        }
    }
}
