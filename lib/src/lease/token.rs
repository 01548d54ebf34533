//! Fencing tokens of leases: strings in the order of the terms.

use std::sync::Arc;

/// A fencing token. Of two terms of one lease, the later one has the greater token, compared byte
/// by byte. Tokens of different leases or backends can't be compared.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Debug, derive_more::Display)]
#[debug("LeaseToken({_0})")]
pub struct LeaseToken(Arc<str>);

/// The digits of the largest number of 64 bits.
const DIGITS: usize = 20;

impl LeaseToken {
    /// The token with this text; for other backends.
    pub fn new(text: impl Into<Arc<str>>) -> Self {
        Self(text.into())
    }

    /// The token with these numbers, the most significant one first. They are padded with zeros, so
    /// that the texts have the order of the numbers.
    pub fn of_numbers(numbers: &[u64]) -> Self {
        let padded = numbers.iter().map(|number| format!("{number:0DIGITS$}"));
        Self(padded.collect::<Vec<_>>().join("-").into())
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl AsRef<str> for LeaseToken {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_order_of_tokens_is_that_of_their_numbers(one: [u64; 2], other: [u64; 2]) {
            let tokens = [one, other].map(|numbers| LeaseToken::of_numbers(&numbers));
            prop_assert_eq!(tokens[0].cmp(&tokens[1]), one.cmp(&other));
            prop_assert_eq!(tokens[0].as_str().cmp(tokens[1].as_str()), one.cmp(&other));
        }
    }

    #[test]
    fn a_tenth_term_is_later_than_a_ninth() {
        assert!(LeaseToken::of_numbers(&[10]) > LeaseToken::of_numbers(&[9]));
        assert!(LeaseToken::of_numbers(&[u64::MAX]) > LeaseToken::of_numbers(&[1 << 53]));
    }
}
