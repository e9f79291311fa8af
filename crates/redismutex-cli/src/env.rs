//! The environment variables that redismutex sets for commands, hooks and its own processes.

pub(crate) const KEY: &str = "REDISMUTEX_KEY";
/// The owner token.
pub(crate) const VALUE: &str = "REDISMUTEX_VALUE";
pub(crate) const FENCE: &str = "REDISMUTEX_FENCE";
/// The fences of KEY and of each `--also`, separated by spaces; `-` for a lock without one.
pub(crate) const FENCES: &str = "REDISMUTEX_FENCES";
pub(crate) const EXPIRES_AT: &str = "REDISMUTEX_EXPIRES_AT";
/// What a command without its lock, and its hooks, must not inherit from an outer lock.
pub(crate) const OF_A_HELD_LOCK: [&str; 4] = [VALUE, FENCE, FENCES, EXPIRES_AT];
/// The owner tokens of all locks that the command runs under, outermost first.
pub(crate) const HELD: &str = "REDISMUTEX_HELD";
/// Set to the shell's PID when `redismutex hold` starts itself again in the background.
pub(crate) const HOLD_FOR: &str = "REDISMUTEX_HOLD_FOR";

pub(crate) fn is_background_hold() -> bool {
    std::env::var_os(HOLD_FOR).is_some()
}
