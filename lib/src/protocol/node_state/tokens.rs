//! The highest token of each lock, or the highest ticket of each queue, on one node.
//!
//! Invariant: a token that has counted is never lowered, nor deleted while lower ones can count.

use super::{ByKey, Reading};
use crate::names::Resource;
use crate::protocol::token::FencingToken;

#[derive(Clone, Debug, Default)]
pub(super) struct Tokens(pub(super) ByKey<FencingToken>);

impl Tokens {
    pub(super) fn highest(&self, resource: &Resource) -> FencingToken {
        let token = self.0.get(resource).copied();
        token.unwrap_or(FencingToken::ZERO)
    }

    pub(super) fn highest_up_to(&self, most: FencingToken) -> FencingToken {
        self.0.values().copied().filter(|token| *token <= most).max().unwrap_or(FencingToken::ZERO)
    }

    /// Returns whether the token is higher than all before it.
    pub(super) fn raise(&mut self, resource: &Resource, token: FencingToken) -> bool {
        let Some(highest) = self.0.get_mut(resource) else {
            return token > FencingToken::ZERO && self.0.insert(resource.clone(), token).is_none();
        };
        std::mem::replace(highest, token.max(*highest)) < token
    }

    /// Lowers a token that is too high to have counted. Otherwise, a client with a wrong clock could block
    /// the lock.
    pub(super) fn lower_if_too_high(&mut self, resource: &Resource, reading: &Reading<'_>) {
        if let (Some(marker), Some(token)) = (reading.marker, self.0.get_mut(resource)) {
            *token = marker.highest_token(reading.time).min(*token);
        }
    }

    /// Deletes the tokens up to `oldest`, which can't count any more.
    pub(super) fn trim(&mut self, oldest: Option<FencingToken>) {
        self.0.retain(|_, token| Some(*token) > oldest);
    }
}
