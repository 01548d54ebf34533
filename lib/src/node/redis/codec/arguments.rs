//! Arguments of Redis commands that are written in place, since most commands are sent to several nodes.

use std::io::Write as _;

use redis::{RedisWrite, ToRedisArgs};

/// One argument that consists of several parts.
pub(crate) struct Joined<'a, const PARTS: usize>(pub(crate) [&'a [u8]; PARTS]);

impl<const PARTS: usize> ToRedisArgs for Joined<'_, PARTS> {
    fn write_redis_args<W: ?Sized + RedisWrite>(&self, out: &mut W) {
        let mut argument = out.writer_for_next_arg();
        for part in self.0 {
            // The command is in memory.
            let _ = argument.write_all(part);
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
    }
}
