//! One module for each kind of lock, with its scripts, their arguments and their replies.

pub(super) mod mutex;
pub(super) mod once;
