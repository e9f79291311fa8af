//! How messages name the locks of a run.

use crate::text;
use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt as _;

/// `--also` may add thousands of keys.
const MOST_NAMED: usize = 3;

/// Displays as `lock "a"`, or as `locks "a", "b", "c" and 2 more`.
#[derive(Clone, Default)]
pub(crate) struct LockNames {
    named: Vec<String>,
    unnamed: usize,
}

impl LockNames {
    pub(crate) fn of(keys: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        let mut keys = keys.into_iter();
        let first = keys.by_ref().take(MOST_NAMED);
        let named = first.map(|key| text::quoted(key.as_ref().as_bytes())).collect();
        Self { named, unnamed: keys.count() }
    }

    /// The keys without the noun.
    pub(crate) fn keys(&self) -> String {
        let named = self.named.join(", ");
        match self.unnamed {
            0 => named,
            more => format!("{named} and {more} more"),
        }
    }
}

impl fmt::Display for LockNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.named.len() {
            0 => f.write_str("the lock"),
            1 => write!(f, "lock {}", self.keys()),
            _ => write!(f, "locks {}", self.keys()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_keys_are_named() {
        assert_eq!(LockNames::of(["a\"\n"]).to_string(), r#"lock "a\"\n""#);
        let many = LockNames::of(["a", "b", "c", "d", "e"]);
        assert_eq!(many.to_string(), r#"locks "a", "b", "c" and 2 more"#);
    }
}
