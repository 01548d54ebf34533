//! Brings certificates and keys into the strict form of PEM.
//!
//! The parser skips a section whose first line it does not recognise. So a byte order mark or an indentation
//! would silently remove a certificate from a chain or from a list of authorities.

use super::text;

/// The content of a PEM file as UTF-8, without marks and indentation, and with each section on its own lines.
pub(crate) fn normalised(bytes: &[u8]) -> Vec<u8> {
    // Comments between the sections may have any encoding.
    let pem = text::decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned());
    // Files that were joined may have marks in the middle, and no line break between them.
    let pem = pem.replace(text::MARK, "").replace("----------BEGIN", "-----\n-----BEGIN");
    let lines = pem.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty());
    lines.flat_map(|line| [line, "\n"]).collect::<String>().into_bytes()
}
