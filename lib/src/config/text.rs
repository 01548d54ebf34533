//! Reads files as editors save them. The proxy uses this, too.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The limit of each file. It is enough for about 100,000 licences.
const MAX_FILE_MIB: u64 = 16;

/// The byte order mark. It is invisible, and is not white space.
pub const MARK: char = '\u{feff}';

/// A path that names this file also after a change of the working directory. Links are kept, since they may get another
/// target.
pub(crate) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// The content of a file. A larger one than the limit is an error.
pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    read_all(File::open(path)?)
}

/// Like [`read_file`] for any source, such as standard input.
pub fn read_all(source: impl Read) -> io::Result<Vec<u8>> {
    let (mut source, mut bytes) = (source.take((MAX_FILE_MIB << 20) + 1), Vec::new());
    source.read_to_end(&mut bytes)?;
    if source.limit() == 0 {
        return Err(io::Error::other(format!("it has more than {MAX_FILE_MIB} MiB")));
    }
    Ok(bytes)
}

/// The text of a file in UTF-8, or in UTF-16 with a byte order mark, as Windows PowerShell saves it. The mark is removed.
pub fn decode(bytes: &[u8]) -> Option<String> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // UTF-16 without a mark, and UTF-32, would be read as text with NUL between its characters.
    (!is_malformed && !text.contains('\0')).then(|| text.into_owned())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_may_have_the_limit_and_no_more() {
        assert_eq!(read_all(io::repeat(0).take(16 << 20)).unwrap().len(), 16 << 20);
        assert_eq!(read_all(io::repeat(0)).unwrap_err().to_string(), "it has more than 16 MiB");
    }

    #[test]
    fn the_byte_order_mark_selects_the_encoding() {
        for good in
            [&b"\xC3\xA4"[..], b"\xEF\xBB\xBF\xC3\xA4", b"\xFF\xFE\xE4\0", b"\xFE\xFF\0\xE4"]
        {
            assert_eq!(decode(good).as_deref(), Some("ä"), "{good:?}");
        }
        for bad in [&b"\xE4"[..], b"a\0", b"\xFF\xFEa", b"\xFF\xFE\0\xD8", b"\xFF\xFE\0\0a\0\0\0"] {
            assert_eq!(decode(bad), None, "{bad:?}");
        }
    }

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
