//! The order of our mutexes: a thread may lock one only if all that it holds have a lower rank.
//!
//! Every process of every test is judged by this one list, so a cycle fails as soon as one of its
//! steps goes against the list. A mutex is a [`LEAF`] unless its type names another rank.

/// A position in the order.
pub type Rank = usize;

/// A mutex that is held while Python runs. No thread may wait for it while it has the GIL. Only
/// these may nest within their rank, because Python can call the extension again.
pub const AROUND_PYTHON: Rank = 0;
/// A mutex of the command line or the extension that is held across calls of the library.
pub const FRONT_END: Rank = 1;
/// A wake-up, which runs an executor's code. That may drop a future, and lock any mutex below.
pub(super) const WAKE_UP: Rank = 2;
/// The start of a client's threads and tasks.
pub const CLIENT_START: Rank = 3;
/// A node's connections, and its attempts to connect.
pub(crate) const NODE: Rank = 4;
/// A cluster's slot map. It follows [`NODE`], so that no node can be dropped under it.
pub(crate) const CLUSTER: Rank = 5;
/// The record of a request in flight that several callers share.
pub(crate) const SHARED_REQUEST: Rank = 6;
/// What a client knows of one server's history.
pub(crate) const SERVER_WATCH: Rank = 7;
/// The read buffer or the write buffer of a connection.
pub const BUFFER: Rank = 8;
/// A mutex under which only leaves are locked.
pub const ABOVE_LEAF: Rank = 9;
/// A mutex under which no other is locked.
pub const LEAF: Rank = 10;
