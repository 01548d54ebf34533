//! The steps from earlier formats that need all nodes. Those of a single node are in `node/redis/compat.rs`.

mod format2;
mod format3;
