//! Parses the list of secrets that sign API keys.
//!
//! Earlier releases took a byte order mark for a part of the secret after it. So if a list has a mark, each
//! secret is also accepted with a mark before it. This includes later lines, since a new secret is added at
//! the top, between the mark and the old secret.
//!
//! Invariants: a comment is never a secret. The first secret, which signs, has no mark.

use std::collections::HashSet;

use super::text::{self, MARK};

/// A shorter secret could be found from an API key by trying all.
const MIN_SECRET_BYTES: usize = 32;
/// A longer secret is a mistake.
const MAX_SECRET_BYTES: usize = 512;
/// To refuse an invalid API key, the proxy has to try all secrets.
const MAX_SECRETS: usize = 8;

/// Returns an error if a secret is too short or too long.
pub(super) fn secret(text: &str) -> Result<String, String> {
    let length = text.len();
    if (MIN_SECRET_BYTES..=MAX_SECRET_BYTES).contains(&length) {
        return Ok(text.to_owned());
    }
    Err(format!(
        "a secret has {length} bytes: it takes {MIN_SECRET_BYTES} to {MAX_SECRET_BYTES} (make one with \
         `openssl rand -hex 32`)"
    ))
}

/// Parses secrets, one per line or separated by commas. `#` begins a comment line. The first secret of the
/// result signs API keys, and all verify them.
pub(crate) fn secrets(list: &str) -> Result<Vec<String>, String> {
    let joined = parse(list);
    let mut all = parse(&text::with_line_feeds(list))
        .or_else(|problem| joined.clone().map_err(|_| problem))?;
    // Earlier releases took lines with CR between them for one secret, and have signed keys with it.
    for earlier in joined.unwrap_or_default() {
        if !all.contains(&earlier) && all.iter().any(|secret| earlier.contains(secret)) {
            all.push(earlier);
        }
    }
    Ok(all)
}

fn parse(list: &str) -> Result<Vec<String>, String> {
    let written = written(list);
    for part in &written {
        // A secret that is long enough only with its mark was accepted by earlier releases.
        secret(text::trim(part)).or_else(|problem| secret(part).map_err(|_| problem))?;
    }
    let different: HashSet<_> = written.iter().collect();
    match written.len() {
        0 => return Err("it contains no secret".to_owned()),
        count if count > MAX_SECRETS => {
            return Err(format!("there are {count} secrets: it takes 1 to {MAX_SECRETS}"));
        }
        count if count > different.len() => return Err("a secret is given twice".to_owned()),
        _ => {}
    }
    let mut all: Vec<_> = written.iter().map(|part| text::trim(part).to_owned()).collect();
    if list.contains(MARK) {
        all.extend(written.iter().map(|part| format!("{MARK}{}", text::trim(part))));
        all.extend(written.iter().map(|part| (*part).to_owned()));
    }
    let mut seen = HashSet::new();
    all.retain(|secret| seen.insert(secret.clone()));
    Ok(all)
}

/// Warnings about a list that [`secrets`] accepts. They contain no part of it.
pub(crate) fn warnings(list: &str) -> Vec<String> {
    let list = text::with_line_feeds(list);
    let written = written(&list);
    let is_like_comment = |part: &str| {
        ["#", "// ", "; "].iter().any(|start| part.starts_with(start))
            || [" #", "\t#"].iter().any(|start| part.contains(start))
    };
    let numbered = written.iter().zip(1..).filter(|(part, _)| is_like_comment(text::trim(part)));
    let comments = numbered.map(|(_, number): (_, usize)| {
        format!(
            "secret {number} for API keys seems to contain a comment, which counts as a part of it: \
             only a line that begins with # is a comment"
        )
    });
    let mark = list.contains(MARK).then(|| {
        "the secrets for API keys contain a byte order mark. Earlier releases signed keys with the \
         mark and the first line: these keys stay valid while the mark is there, unless that line \
         is a comment"
            .to_owned()
    });
    comments.chain(mark).collect()
}

/// The secrets of a list, with the marks that they have there.
fn written(list: &str) -> Vec<&str> {
    let lines = list.lines().filter(|line| !text::trim(line).starts_with('#'));
    let parts = lines.flat_map(|line| line.split(',')).map(str::trim);
    parts.filter(|part| !text::trim(part).is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: &str = "the newer secret, with 32 bytes or more";
    const A: &str = "0123456789abcdef0123456789abcdef";
    const B: &str = "fedcba9876543210fedcba9876543210";

    fn marked(secret: &str) -> String {
        format!("{MARK}{secret}")
    }

    #[test]
    fn a_comment_after_a_mark_is_no_secret() {
        for list in [
            format!("{MARK}# the secrets of the proxies in production\r\n{A}\r\n"),
            format!("{MARK}  # short\n{A}"),
            format!("{MARK}# {NEW}, {B}\n{A}"),
            format!("{MARK}\n{A}"),
            // Two files that were joined.
            format!("{A}\n{MARK}# the secrets of the proxies in production\n"),
        ] {
            assert_eq!(secrets(&list), Ok(vec![A.to_owned(), marked(A)]), "{list:?}");
        }
        let only = format!("{MARK}# the secrets of the proxies in production\n");
        assert_eq!(secrets(&only), Err("it contains no secret".to_owned()));
    }

    #[test]
    fn secrets_with_a_mark_follow_those_without() {
        let (a, b) = (A.to_owned(), B.to_owned());
        assert_eq!(secrets(&format!("{A}\r\n{B}\r\n")), Ok(vec![a.clone(), b.clone()]));
        let all = vec![a.clone(), b, marked(A), marked(B)];
        assert_eq!(secrets(&format!("{MARK}{A}\r\n{B}\r\n")), Ok(all));
        assert_eq!(secrets(&format!("{MARK}{A}\n{A}")), Ok(vec![a.clone(), marked(A)]));
        let spaced = format!("{MARK} {A}");
        assert_eq!(secrets(&spaced), Ok(vec![a, marked(A), spaced]));
        assert_eq!(secrets(&marked(&A[..30])).unwrap()[0], A[..30]);
        assert!(secrets(&marked(&A[..16])).unwrap_err().contains("has 16 bytes"));
    }

    #[test]
    fn lines_with_cr_between_them_also_verify_as_one_secret() {
        assert_eq!(secrets(&format!("{A}\r{B}\r")).unwrap(), [A, B, &format!("{A}\r{B}")]);
        assert_eq!(secrets(&format!("{A}\rshort")).unwrap(), [format!("{A}\rshort")]);
        assert!(!secrets(&format!("{A}\r# old, {B}")).unwrap().contains(&B.to_owned()));
    }

    #[test]
    fn marks_and_misplaced_comments_cause_warnings() {
        assert_eq!(warnings(&format!("# {NEW}\n{A}\n{B}#")), [""; 0]);
        for (list, warning) in [
            (marked(A), "byte order mark"),
            (format!("{A}\n{B} # the old one"), "secret 2 for API keys seems to contain a comment"),
            (format!("// {A}\n{B}"), "secret 1 for API keys seems to contain a comment"),
        ] {
            let warnings = warnings(&list);
            assert!(matches!(&warnings[..], [only] if only.contains(warning)), "{warnings:?}");
        }
    }
}
