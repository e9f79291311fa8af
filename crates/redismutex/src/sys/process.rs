//! Fork detection: a child must not touch the state that it inherited from its parent.

/// The id of the process that created a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnerProcess(u32);

impl OwnerProcess {
    /// The current process.
    pub fn here() -> Self {
        Self(std::process::id())
    }

    /// The creator of a value that a forked child has inherited.
    #[cfg(test)]
    pub(crate) fn parent() -> Self {
        Self(std::process::id() + 1)
    }

    /// Whether the current process created the value. Costs a `getpid` call.
    pub fn is_here(self) -> bool {
        self == Self::here()
    }
}
