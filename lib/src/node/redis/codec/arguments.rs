//! Arguments of Redis commands that are written in place, since most commands are sent to several nodes.

use std::io::Write as _;
use std::time::Duration;

use redis::{RedisWrite, ToRedisArgs};

use crate::protocol::op::NewLease;
use crate::protocol::stored::entry::digits;
use crate::time::millis_ceil;

/// One argument that consists of several parts.
pub(crate) struct Joined<'a, const PARTS: usize>(pub(crate) [&'a [u8]; PARTS]);

impl<const PARTS: usize> Joined<'_, PARTS> {
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|part| part.len()).sum()
    }
}

impl<const PARTS: usize> ToRedisArgs for Joined<'_, PARTS> {
    fn write_redis_args<W: ?Sized + RedisWrite>(&self, out: &mut W) {
        let mut argument = out.writer_for_next_arg();
        for part in self.0.into_iter().filter(|part| !part.is_empty()) {
            argument.write_all(part).expect("a command is written to memory");
        }
    }
}

/// Whether an extension only names its lease, and needs no maximum. The scripts have a short path for these.
pub(crate) fn is_renewal(lease: NewLease, max_lease: Duration) -> bool {
    matches!(lease, NewLease::AtLeast(time) if !time.is_zero() && time <= max_lease)
}

/// The last arguments of an extension.
pub(crate) struct ExtensionArguments {
    pub(crate) number: u64,
    pub(crate) began_by: u64,
    pub(crate) lease: NewLease,
    pub(crate) max_lease: Duration,
}

impl ToRedisArgs for ExtensionArguments {
    fn write_redis_args<W: ?Sized + RedisWrite>(&self, out: &mut W) {
        let (NewLease::AtLeast(time) | NewLease::LongerBy(time)) = self.lease;
        out.write_arg(&digits::<10>(self.number));
        out.write_arg(&digits::<10>(self.began_by));
        millis_ceil(time).write_redis_args(out);
        if !is_renewal(self.lease, self.max_lease) {
            millis_ceil(self.max_lease).write_redis_args(out);
            u8::from(matches!(self.lease, NewLease::LongerBy(_))).write_redis_args(out);
        }
    }
}

/// Tells a script whether a release is published, and whether it leaves a tombstone.
pub(crate) const fn release_sign(publish: bool, tombstone: bool) -> &'static str {
    match (publish, tombstone) {
        (true, true) => "+",
        (false, true) => "-",
        (true, false) => "*",
        (false, false) => "/",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_are_one_argument() {
        assert_eq!(Joined([b"a", b"", "ä".as_bytes()]).to_redis_args(), ["aä".as_bytes()]);
        assert_eq!(Joined([&[7; 128], &[7]]).to_redis_args(), [[7; 129]]);
    }
}
