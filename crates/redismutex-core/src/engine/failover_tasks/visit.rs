//! A connection that a task opens only to read a server's state.

use crate::engine::connection::Connection;
use std::sync::Arc;

pub(super) struct CloseOnDrop<C: Connection>(pub(super) Arc<C>);

impl<C: Connection> Drop for CloseOnDrop<C> {
    fn drop(&mut self) {
        self.0.close("its replication state has been read");
    }
}
