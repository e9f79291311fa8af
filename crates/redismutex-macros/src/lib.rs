//! The attribute macro of `redismutex`, which re-exports it: depend on that crate, not on this one.
//!
//! The macro contains no locking logic: it expands to calls of the library.

mod body;
mod expand;
mod function;
mod key;
mod options;

use proc_macro::TokenStream;

/// Runs a function under a lock: acquired before its body begins, released before it returns.
///
/// ```no_run
/// use redismutex::{Error, RedisMutex, with_redismutex};
///
/// #[with_redismutex(mutex, key = "user:{user_id}")]
/// async fn charge(mutex: &RedisMutex, user_id: u64) -> Result<(), Error> {
///     // Only one call runs at a time for each user, across all machines.
///     Ok(())
/// }
/// ```
///
/// It goes on functions and methods, `async` or not, generic or not.
///
/// # The mutex
///
/// The first option is the mutex: any expression that is in scope inside the function, such as an
/// argument, `self.mutex`, a `static` (also in a `LazyLock`) or a call. An `async fn` needs a
/// `redismutex::RedisMutex`, any other function a `redismutex::blocking::RedisMutex`. The mutex is
/// cloned before the body begins, without I/O, so the body may move and change its arguments:
///
/// ```no_run
/// use redismutex::blocking::RedisMutex;
/// use redismutex::{Error, with_redismutex};
///
/// struct Counter {
///     mutex: RedisMutex,
///     name: String,
///     count: u64,
/// }
///
/// impl Counter {
///     #[with_redismutex(self.mutex, key = "counter:{self.name}")]
///     fn add(&mut self, amount: u64) -> Result<u64, Error> {
///         self.count += amount;
///         Ok(self.count)
///     }
/// }
/// ```
///
/// # The key
///
/// - `key = "report"`: the same key for every call.
/// - `key = "user:{user_id}"`, `key = "{self.shop.id}:{day:?}"`: a format string over the
///   arguments and their fields, checked by the compiler. A brace itself is written twice, so for
///   the hash tag of a cluster: `key = "{{user}}:{user_id}"`.
/// - `key = user.key()`, `key = KEY`: anything else that is `AsRef<[u8]>`, as it is.
///
/// # The lease
///
/// `lease = name` gives the body its `redismutex::Lease` under that name, for the fencing token. A
/// body that is not `async` can also ask it between steps whether the lock is still held.
///
/// ```no_run
/// # use redismutex::{Error, Fence, RedisMutex, with_redismutex};
/// # async fn save(fence: Option<Fence>) -> Result<(), Error> { Ok(()) }
/// #[with_redismutex(mutex, key = "report", lease = lease)]
/// async fn report(mutex: &RedisMutex) -> Result<(), Error> {
///     save(lease.fence()).await
/// }
/// ```
///
/// # Settings
///
/// `block_time`, `delay`, `expiry`, `renew`, `min_hold`, `max_hold` and `label` change the settings
/// of the mutex for this function. They take the same values as `with_block_time` and its siblings
/// on the mutex. The function's arguments are in scope:
///
/// ```no_run
/// # use redismutex::{Error, RedisMutex, with_redismutex};
/// use std::time::Duration;
///
/// #[with_redismutex(
///     mutex,
///     key = "report",
///     block_time = timeout,
///     max_hold = Duration::from_secs(600),
/// )]
/// async fn report(mutex: &RedisMutex, timeout: Duration) -> Result<(), Error> {
///     Ok(())
/// }
/// ```
///
/// `limit` and `permits` make the lock a semaphore, and `shared` (short for `shared = true`) makes
/// it a read lock:
///
/// ```no_run
/// # use redismutex::{Error, RedisMutex, with_redismutex};
/// #[with_redismutex(mutex, key = "geocoder", limit = 5, permits = 2)]
/// async fn geocode(mutex: &RedisMutex) -> Result<(), Error> {
///     Ok(())
/// }
///
/// #[with_redismutex(mutex, key = "index", shared)]
/// async fn search(mutex: &RedisMutex) -> Result<(), Error> {
///     Ok(())
/// }
/// ```
///
/// With `wait_for_release = false`, the function returns as soon as the release is sent, which
/// saves one of two round trips. A loss that only the server's reply would show is then no error.
///
/// Crates that depend on `redismutex` under another name add `crate = other_name`.
///
/// # Return type
///
/// The function returns a `Result` whose error implements `From<redismutex::Error>`, because the
/// lock may be busy, unavailable or lost:
///
/// ```no_run
/// # use redismutex::{RedisMutex, with_redismutex};
/// #[derive(Debug)]
/// enum AppError {
///     Lock(redismutex::Error),
///     NotANumber(std::num::ParseIntError),
/// }
///
/// impl From<redismutex::Error> for AppError {
///     fn from(error: redismutex::Error) -> Self {
///         Self::Lock(error)
///     }
/// }
///
/// #[with_redismutex(mutex, key = "import")]
/// async fn import(mutex: &RedisMutex, line: &str) -> Result<u64, AppError> {
///     if line.is_empty() {
///         return Ok(0);
///     }
///     line.parse().map_err(AppError::NotANumber)
/// }
/// ```
///
/// - If the lock cannot be acquired, the body does not run.
/// - `return` and `?` release the lock. After a panic, or when the future is dropped, it is
///   released in the background.
/// - When the lock is lost, an `async` body is dropped at its next `.await`; any other body runs to
///   its end. The function then returns `Error::Lost`, unless the body returned an error.
/// - If the server does not answer the release, the function returns the result of the body, which
///   was protected to its end. The release is retried in the background.
///
/// # Limits
///
/// - The lock is not reentrant: a function that calls itself, or another function with the same
///   key, waits until `block_time` is over and fails.
/// - Of two such attributes on one function, the lower one takes its lock first.
/// - With an attribute such as `async_trait`, put that one on the trait and its `impl`, and this
///   one on the methods in the `impl`.
/// - Functions that are not `async` and return a future do not compile: the lock would be released
///   before the future runs.
// `crates/documents` tests these examples. A dev-dependency on the library would make Cargo compile
// it a second time, for the host.
#[cfg(not(doctest))]
#[proc_macro_attribute]
pub fn with_redismutex(options: TokenStream, item: TokenStream) -> TokenStream {
    let item = proc_macro2::TokenStream::from(item);
    match expand::expand(options.into(), item.clone()) {
        Ok(expanded) => expanded,
        // Emit the function too, so that its callers cause no follow-up errors.
        Err(error) => [error.into_compile_error(), item].into_iter().collect(),
    }
    .into()
}
