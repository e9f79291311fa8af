//! A lease's access to its [`StandIn`].

use super::Lease;
use crate::machine::{LeaseState, StandIn};
use crate::protocol::Share;
use crate::sync::lock;

impl Lease {
    /// Tells whether work that cannot be stopped runs under this lease. If so, a stand-in keeps
    /// rivals out after the lease has run out.
    pub fn set_in_block(&self, is_in_block: bool) {
        lock(&self.state).stand_in.set_in_block(is_in_block);
    }

    /// Ends the stand-in at its next renewal, because the program knows of the loss. A program that
    /// has stopped its work may never leave its block.
    pub fn dismiss_stand_in(&self) {
        lock(&self.state).stand_in.dismiss();
    }

    /// Whether this kind of lock can have a stand-in. A share's could exceed the limit, and a lost
    /// flight stores nothing. A lock whose release has begun has no work left.
    pub(crate) fn may_have_stand_in(&self) -> bool {
        self.fence.is_some() && !Share::is_reserved(&self.token) && self.early_release().is_none()
    }

    /// Calls `change` under the lease's mutex, so it may only compute.
    pub(crate) fn with_stand_in<T>(
        &self,
        change: impl FnOnce(&mut StandIn, &LeaseState) -> T,
    ) -> T {
        let state = &mut *lock(&self.state);
        change(&mut state.stand_in, &state.lease)
    }
}
