//! Servers that may have lost grants in a failover or a restart.

pub(super) mod acknowledgements;
pub(super) mod eras;
pub(super) mod restore_claim;
