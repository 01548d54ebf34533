//! What a holder without a grant must show to reclaim its locks: the token and the permits of each.
//!
//! The text has a part for each lock, in the order of their names and with dots in between. A part is the token, or
//! `token:total:permits`. Permits have commas in between, and `3-7` stands for five of them.

use std::fmt;
use std::sync::Arc;

use crate::protocol::shared::{PermitNumbers, UPGRADABLE_PERMIT};
use crate::protocol::token::FencingToken;

/// One acquisition of one lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReceiptPart {
    pub(crate) token: FencingToken,
    /// `None` for the whole lock.
    pub(crate) permits: Option<Arc<PermitNumbers>>,
}

/// Lets a process without the [`Grant`](crate::Grant) keep a lock that a single server has forgotten: see
/// [`LockRef::with_receipt`](crate::LockRef::with_receipt). Pass it on with `to_string` and [`Receipt::parse`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt(pub(crate) Vec<Arc<ReceiptPart>>);

impl Receipt {
    /// Reads the text of a receipt.
    pub fn parse(text: &str) -> Option<Self> {
        let parts: Vec<_> = text.split('.').collect();
        // A grant of a shared lock has one entry, or one under each of two names. Refusing more parts limits the memory
        // that ranges can cost.
        if parts.len() > 2 && text.contains(':') {
            return None;
        }
        let parts = parts.into_iter().map(|part| ReceiptPart::parse(part).map(Arc::new));
        parts.collect::<Option<_>>().map(Self)
    }

    /// One receipt for two sets of locks. This is for the proxy.
    #[must_use]
    pub(crate) fn join(mut self, second: Self) -> Self {
        self.0.extend(second.0);
        self
    }

    /// The receipts that were [joined](Self::join), if each is for `count` locks.
    pub(crate) fn split(&self, count: usize) -> Option<[Self; 2]> {
        let (first, second) = self.0.split_at_checked(count)?;
        (second.len() == count).then(|| [Self(first.to_vec()), Self(second.to_vec())])
    }
}

fn number<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.bytes().all(|it| it.is_ascii_digit()).then(|| text.parse().ok())?
}

impl ReceiptPart {
    fn parse(text: &str) -> Option<Self> {
        let (token, share) = text.split_once(':').map_or((text, None), |(it, of)| (it, Some(of)));
        let token = number(token).filter(|it| *it <= FencingToken::MAX.as_u64())?;
        let token = FencingToken::new(token);
        let Some(share) = share else { return Some(Self { token, permits: None }) };
        let (total, ranges) = share.split_once(':')?;
        let total = number(total).filter(|it| *it <= UPGRADABLE_PERMIT)?;
        let mut numbers = Vec::new();
        for range in ranges.split_terminator(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let (first, last): (u16, u16) = (number(first)?, number(last)?);
            if first <= numbers.last().copied().unwrap_or(0) || last < first || last > total {
                return None;
            }
            numbers.extend(first..=last);
        }
        // Only the entry of an upgrade has no permits.
        (numbers.is_empty() == (total == 0))
            .then(|| Self { token, permits: Some(Arc::new(PermitNumbers { numbers, total })) })
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, part) in self.0.iter().enumerate() {
            write!(f, "{}{}", if index == 0 { "" } else { "." }, part.token)?;
            let Some(permits) = &part.permits else { continue };
            write!(f, ":{}:", permits.total)?;
            for (index, run) in permits.numbers.chunk_by(|one, next| one + 1 == *next).enumerate() {
                write!(f, "{}{}", if index == 0 { "" } else { "," }, run[0])?;
                if let [_, .., last] = run {
                    write!(f, "-{last}")?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_of_a_possible_grant_is_read() {
        for text in ["64", "64.128.192", "7:0:", "7:10001:10001", "7:9:1,3-7,9.8:9:1-7"] {
            assert_eq!(Receipt::parse(text).expect(text).to_string(), text);
        }
        let impossible = ["7:3:4", "7:3:0", "7:3:", "7:0:1", "7:3:2,2", "7:3:3-2", "7:10002:1"];
        let others = ["", "+7", "7.", "7:3", "9007199254740992", "7:1:1.7:1:1.7:1:1"];
        for text in impossible.into_iter().chain(others) {
            assert_eq!(Receipt::parse(text), None, "{text}");
        }
    }
}
