//! The defaults and the bounds of the duration settings, which the protocol needs too.

use std::time::Duration;

/// The default for the longest time to wait for a lock.
pub const DEFAULT_BLOCK_TIME: Duration = Duration::from_secs(5);
/// The default poll interval of waiters that cannot receive messages.
pub const DEFAULT_DELAY: Duration = Duration::from_millis(500);
/// The default lifetime of a grant on the server.
pub const DEFAULT_EXPIRY: Duration = Duration::from_secs(7);
/// The default for how long the server keeps a fencing token after its lease has ended, so that
/// tokens keep growing if the server's clock is set back by less than this.
pub const DEFAULT_FENCE_RETENTION: Duration = Duration::from_secs(600);

/// The shortest poll interval. Faster polling would overload the server.
pub const SHORTEST_DELAY: Duration = Duration::from_millis(1);
/// The shortest lease. The safety margins would use up a shorter one.
pub const SHORTEST_EXPIRY: Duration = Duration::from_millis(10);
/// The upper limit of every duration setting: far above any sensible lease, and far below an
/// overflow on the server.
pub const LONGEST: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// A lease is renewed after a third of its length, so it survives an outage of two thirds.
pub const DEFAULT_RENEWALS_PER_LEASE: u32 = 3;
