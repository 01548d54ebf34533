//! Reads the texts of values that one process passes to another. `protocol/` has their types, but not the public errors.
//!
//! Errors don't show the text, since it may be an owner id.

use std::str::FromStr;

use crate::error::ConfigError;
use crate::protocol::locks::hold::receipt::Receipt;
use crate::protocol::token::FencingToken;

impl FromStr for Receipt {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        Self::parse(text).ok_or_else(|| malformed("receipt", "the text of a grant's receipt"))
    }
}

impl FromStr for FencingToken {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let number = text.parse::<u64>().ok().filter(|number| *number <= Self::MAX.as_u64());
        number.map(Self::new).ok_or_else(|| malformed("token", "a whole number from 0 to 2^53 - 1"))
    }
}

fn malformed(field: &'static str, bounds: &str) -> ConfigError {
    ConfigError::out_of_bounds(field, &"malformed", bounds)
}
