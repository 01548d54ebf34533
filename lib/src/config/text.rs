//! Reads files as editors save them. The proxy uses this, too.

/// The byte order mark. It is invisible, and is not white space.
pub const MARK: char = '\u{feff}';

/// The text of a file in UTF-8, or in UTF-16 with a byte order mark, as Windows PowerShell saves it. The marks of UTF-8
/// and the line ends stay.
pub fn decode(bytes: &[u8]) -> Option<String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    };
    // UTF-16 without a mark, and UTF-32, would be read as text with NUL between its characters.
    text.filter(|text| !text.contains('\0'))
}

/// The content of a PEM file as UTF-8, without marks and indentation, and with each section on its own lines.
///
/// The parser skips a section whose first line it does not recognise. So a byte order mark or an indentation would
/// silently remove a certificate from a chain or from a list of authorities.
pub fn strict_pem(bytes: &[u8]) -> Vec<u8> {
    // Comments between the sections may have any encoding.
    let pem = decode(bytes).unwrap_or_else(|| String::from_utf8_lossy(bytes).into_owned());
    // Files that were joined may have marks in the middle, and no line break between them.
    let pem = pem.replace(MARK, "").replace("----------BEGIN", "-----\n-----BEGIN");
    let lines = pem.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty());
    lines.flat_map(|line| [line, "\n"]).collect::<String>().into_bytes()
}

/// The problem of a file for which [`is_cut_off`] holds.
pub const CUT_OFF: &str = "ends within a certificate or a key";

/// Whether a PEM file was written only in part. The parser overlooks a cut in the first line of a section.
///
/// A cut between two sections can't be told from a file that has fewer of them.
pub fn is_cut_off(bytes: &[u8]) -> bool {
    let pem = strict_pem(bytes);
    let pem = String::from_utf8_lossy(&pem);
    let count = |start: &str| {
        pem.lines().filter(|line| line.starts_with(start) && line.ends_with("-----")).count()
    };
    let is_open = |last: &str| last.starts_with("-----BEGIN") || "-----BEGIN".starts_with(last);
    count("-----BEGIN ") > count("-----END ") || pem.lines().next_back().is_some_and(is_open)
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, []) = bytes.as_chunks() else { return None };
    char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cut_within_a_section_is_noticed() {
        let section = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
        let bundle = format!("{section}\n{section}\n");
        let between = [0, section.len(), section.len() + 1, bundle.len() - 1, bundle.len()];
        for end in 0..=bundle.len() {
            assert_eq!(is_cut_off(&bundle.as_bytes()[..end]), !between.contains(&end), "{end}");
        }
        assert!(!is_cut_off(format!("# first\r\n{bundle}# the end").as_bytes()));
    }
}
