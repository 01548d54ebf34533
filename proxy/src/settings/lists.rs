//! Splits lists of URLs and addresses at commas, spaces and line breaks.
//!
//! Invariant: a password or the path of a socket that contains a separator stays whole, and so does a URL with
//! several hosts.

/// The limit of a list. The time to split it grows with the square of its words.
const MAX_WORDS: usize = 1_000;

/// The items in all values of a setting, in their order.
pub(super) fn split(values: &[String]) -> Result<Vec<String>, String> {
    let words = values.iter().flat_map(|value| value.split(is_separator));
    if words.filter(|word| !word.is_empty()).count() > MAX_WORDS {
        return Err(format!(
            "the list has more than {MAX_WORDS} parts between commas and spaces: give a shorter one"
        ));
    }
    Ok(values.iter().flat_map(|value| items(value)).collect())
}

fn items(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut start = 0;
    for piece in text.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        if !word.is_empty() {
            words.push((start, word));
        }
        start += piece.len();
    }
    let mut items: Vec<std::ops::Range<usize>> = Vec::new();
    for (index, (start, word)) in words.iter().enumerate() {
        let end = start + word.len();
        match items.last_mut() {
            Some(item) if continues(&text[item.clone()], &words[index..]) => item.end = end,
            _ => items.push(*start..end),
        }
    }
    items.into_iter().map(|item| with_commas(&text[item])).collect()
}

/// Whether this is the URL of Sentinels or of a Redis Cluster. Lettuce's forms count, so that they get one error.
fn has_several_hosts(item: &str) -> bool {
    let scheme = item.split_once("://").map(|(scheme, _)| scheme);
    let kind = scheme.and_then(|scheme| scheme.rsplit_once(['+', '-']));
    matches!(kind, Some((_, "sentinel" | "cluster")))
}

/// The item with one comma between its hosts.
fn with_commas(item: &str) -> String {
    if !has_several_hosts(item) {
        return item.to_owned();
    }
    // Passwords come before the last `@`, or in the query.
    let end = item.find('?').unwrap_or(item.len());
    let start = item.rfind('@').unwrap_or(0).min(end);
    let hosts = item[start..end].split(is_separator).filter(|host| !host.is_empty());
    format!("{}{}{}", &item[..start], hosts.collect::<Vec<_>>().join(","), &item[end..])
}

/// A variable begins with a byte order mark if it was set from a file that has one.
fn is_separator(char: char) -> bool {
    char == ',' || char.is_whitespace() || char == super::text::MARK
}

/// Whether the first of the remaining words belongs to the item before it.
fn continues(item: &str, words: &[(usize, &str)]) -> bool {
    let begins_item = |word: &str| word.contains("://") || word.starts_with("unix:");
    let mut words = words.iter().map(|(_, word)| *word).take_while(|word| !begins_item(word));
    match item.split_once(':') {
        _ if has_several_hosts(item) => words.next().is_some(),
        // The next address has a port. The query of a node's socket may have a password.
        Some((scheme, path)) if scheme.ends_with("unix") => {
            words.next().is_some_and(|word| path.contains('?') || !word.contains(':'))
        }
        _ if item.rsplit(['?', '&']).next().is_some_and(|it| it.starts_with("password=")) => {
            words.next().is_some()
        }
        // A connection string of .NET stays whole, so that it gets one error.
        _ if !item.contains("://") => words.any(|word| item.contains('=') || word.contains('=')),
        // A password ends with `@`.
        _ => words.any(|word| word.contains('@') || is_option(item, word)),
    }
}

/// Whether the word is an option of a connection string, after a URL that ends with its host or with another option.
fn is_option(item: &str, word: &str) -> bool {
    let host = item.split_once("://").map_or(item, |(_, rest)| rest).split(is_separator).next();
    word.contains('=') && host.is_some_and(|host| !host.contains(['/', '?', '#']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_usual_separators_work() {
        let list = ["redis://:p@a:1", "unix:/a.sock", "[::1]:80", "unix:/b", "redis://u:p@b", "*"];
        for separator in [",", " ", ", ", "\n", "\r\n", "\t", ",\n  ", " ,, ", "\u{a0}"] {
            let text = list.join(separator);
            assert_eq!(items(&text), list, "{separator:?}");
            assert_eq!(items(&format!("\u{feff}{separator}{text}{separator}")), list);
        }
        assert_eq!(items(" ,\n"), [""; 0]);
        assert_eq!(items("redis://a,b:6379"), ["redis://a", "b:6379"]);
    }

    #[test]
    fn urls_with_several_hosts_stay_whole() {
        let list = [
            "redis://a",
            "rediss+sentinel://:p,w @b:1,c,[::1]:2/main?sentinel_password=x, y@z",
            "valkey+cluster://d:1,e:2?prefix=a,b",
            "redis-sentinel://g:1,h:2#main",
            "redis://:p@f",
        ];
        for separator in [",", " ", ",\n"] {
            assert_eq!(items(&list.join(separator)), list, "{separator:?}");
        }
        assert_eq!(items("redis+cluster://a:1, b:2\n c:3,"), ["redis+cluster://a:1,b:2,c:3"]);
    }

    #[test]
    fn passwords_and_paths_keep_their_separators() {
        for item in [
            "redis://:pa,ss@a",
            "redis://user:correct horse  battery@a:1/2",
            "redis://:a@b,c@a",
            "redis://:comma,@a",
            "unix:/run/my locks/a,b.sock",
            "redis+unix:///run/r.sock?pass=a,b:c",
            "redis://a:6380,password=a/b=,ssl=True",
        ] {
            assert_eq!(items(item), [item]);
            assert_eq!(items(&format!("{item}, {item}")), [item, item]);
        }
    }

    #[test]
    fn a_connection_string_stays_whole() {
        let text = "a:6380,b:6380,password=a b,ssl=True";
        assert_eq!(items(&format!("{text},redis://c")), [text, "redis://c"]);
        assert_eq!(items("redis://a?prefix=b,init=30s"), ["redis://a?prefix=b", "init=30s"]);
    }
}
