//! Notices that the host names of Sentinels or of a Redis Cluster lead to another deployment.
//!
//! Sentinels keep clients from an old primary of their own, and a Redis Cluster does so for its slots. Neither knows of
//! the deployment that had its names before.

use std::collections::HashSet;

/// Numbers the deployments that one client has met.
#[derive(Debug, Default)]
pub(crate) struct Deployments {
    ids: HashSet<String>,
    number: u64,
}

impl Deployments {
    /// Notes the ids of all members that a look-up has heard of, and returns the number of their deployment. One id in
    /// common with the last look-up is enough, so that members can be replaced one by one.
    pub(crate) fn note<'a>(&mut self, ids: impl Iterator<Item = &'a str>) -> u64 {
        let ids: HashSet<_> = ids.filter(|id| !id.is_empty()).map(str::to_owned).collect();
        if !ids.is_empty() {
            self.number += u64::from(self.ids.is_disjoint(&ids));
            self.ids = ids;
        }
        self.number
    }

    /// The number of the last deployment.
    pub(crate) const fn present(&self) -> u64 {
        self.number
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_that_are_all_new_are_another_deployment() {
        let mut deployments = Deployments::default();
        let numbers = ["a b c", "b c d", "d e f", "", "f", "a b c"];
        assert_eq!(numbers.map(|ids| deployments.note(ids.split(' '))), [1, 1, 1, 1, 1, 2]);
    }
}
