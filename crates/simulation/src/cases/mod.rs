//! Fixed orders of events that random runs rarely produce.

pub(crate) mod arrivals;
pub(crate) mod families;
pub(crate) mod one_address;
pub(crate) mod scenes;
pub(crate) mod steps;
