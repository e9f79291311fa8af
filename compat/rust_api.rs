//! Uses each public Rust item of the last release with its signature. The check is that this file
//! compiles. Each item has one line.

use redismutex::{
    Address, AfterFailover, AfterRestart, Builder, Cause, DowngradeError, Error, Fence, Guard,
    Holder, Inspection, Key, LastRun, Lease, Loss, MultiGuard, OnUnavailable, Once, RedisMutex,
    Schedule, Shares, TestServer, Turn, Turns, Value, Waiter, blocking, clock, event_loop,
};
use std::fmt::{Debug, Display};
use std::task::Waker;
use std::time::{Duration, SystemTime};
use tokio_util::sync::CancellationToken;

type Result<T, E = Error> = std::result::Result<T, E>;

/// A short name for the bound of a key.
trait Bytes: AsRef<[u8]> {}

/// Takes a type, and then its fields and functions, in which `It` stands for the type. Generic
/// parameters are in square brackets. Each line becomes a function that uses the item.
macro_rules! record {
    (@items) => {};
    (@items fn $name:ident $([$($generics:tt)*])? ($($arg:ident: $ty:ty),*) $(-> $out:ty)?; $($rest:tt)*) => {
        fn $name $(<$($generics)*>)? ($($arg: $ty),*) $(-> $out)? { It::$name($($arg),*) }
        record!(@items $($rest)*);
    };
    (@items async fn $name:ident $([$($generics:tt)*])? ($($arg:ident: $ty:ty),*) -> $out:ty; $($rest:tt)*) => {
        async fn $name $(<$($generics)*>)? ($($arg: $ty),*) -> $out { It::$name($($arg),*).await }
        record!(@items $($rest)*);
    };
    (@items $field:ident: $ty:ty; $($rest:tt)*) => {
        fn $field(it: It) -> $ty { it.$field }
        record!(@items $($rest)*);
    };
    ($type:ty: $($items:tt)*) => {
        const _: () = {
            type It = $type;
            record!(@items $($items)*);
        };
    };
}

fn is<T>(_: T) {}

record! {
    Address:
    fn cluster(a: impl IntoIterator<Item = impl AsRef<str>>) -> It;
    fn database(it: It, a: u32) -> It;
    fn login['a](it: It, a: impl Into<Option<&'a str>>, b: impl Into<Option<&'a str>>) -> It;
    fn port(it: It, a: u16) -> It;
    fn sentinel(a: impl IntoIterator<Item = impl AsRef<str>>, b: impl Into<String>) -> It;
    fn sentinel_login['a](it: It, a: impl Into<Option<&'a str>>, b: impl Into<Option<&'a str>>) -> It;
    fn sentinel_tls(it: It, a: bool) -> It;
    fn single(a: impl AsRef<str>) -> It;
    fn tls(it: It, a: bool) -> It;
    fn unix(a: impl Into<std::path::PathBuf>) -> It;
}

record! {
    Builder:
    fn acknowledged_by(it: It, a: u32) -> It;
    fn after_failover(it: It, a: AfterFailover) -> It;
    fn after_restart(it: It, a: AfterRestart) -> It;
    fn always_pause(it: It) -> It;
    fn block_time(it: It, a: Duration) -> It;
    fn build(it: It) -> Result<RedisMutex>;
    async fn connect(it: It) -> Result<RedisMutex>;
    fn credentials(it: It, a: impl Fn() -> Result<(Option<String>, Option<String>), String> + Send + Sync + 'static) -> It;
    fn delay(it: It, a: Duration) -> It;
    fn expiry(it: It, a: Duration) -> It;
    fn fence_retention(it: It, a: Duration) -> It;
    fn label(it: It, a: impl Into<String>) -> It;
    fn longest_lease(it: It, a: Duration) -> It;
    fn max_hold(it: It, a: Duration) -> It;
    fn min_hold(it: It, a: Duration) -> It;
    fn node(it: It, a: impl Into<String>) -> It;
    fn on_unavailable(it: It, a: OnUnavailable) -> It;
    fn prefix(it: It, a: impl Bytes) -> It;
    fn renew(it: It, a: bool) -> It;
    fn reply_timeout(it: It, a: Duration) -> It;
    fn tls_client(it: It, a: impl Into<Vec<u8>>, b: impl Into<Vec<u8>>) -> It;
    fn tls_roots(it: It, a: impl Into<Vec<u8>>) -> It;
    fn wait_for_release(it: It, a: bool) -> It;
}

record! {
    Cause:
    fn code(it: &It) -> Option<&str>;
    fn is_timeout(it: &It) -> bool;
    fn retry_after(it: &It) -> Option<Duration>;
}

record! {
    DowngradeError:
    fn error(it: &It) -> &Error;
    fn into(it: It) -> Error;
    fn into_guard(it: It) -> Result<Guard>;
    fn into_parts(it: It) -> (Error, Option<Guard>);
}

record! {
    Error:
    fn key(it: &It) -> Option<&Key>;
    fn of_busy(a: impl Bytes, b: Duration) -> It;
    fn of_loss(a: impl Bytes, b: Loss) -> It;
    fn of_reply(a: impl Bytes, b: &str) -> It;
    fn retry_after(it: &It) -> Option<Duration>;
}

record! {
    Guard:
    fn cancellation_token(it: &It) -> CancellationToken;
    async fn downgrade(it: It) -> Result<It, DowngradeError<It>>;
    async fn extend(it: &mut It, a: Duration) -> Result<()>;
    fn fence(it: &It) -> Option<Fence>;
    fn into_value(it: It) -> String;
    fn is_valid(it: &It) -> bool;
    fn key(it: &It) -> &Key;
    fn leak(it: It);
    fn lease(it: &It) -> Lease;
    fn lost(it: &It) -> impl Future<Output = ()> + Send + 'static + use<>;
    async fn note_end(it: &It, a: u8) -> Result<()>;
    fn refund(it: &It);
    async fn release(it: It) -> Result<()>;
    fn remaining(it: &It) -> Duration;
    async fn run[F: Future](it: It, a: impl FnOnce(Lease) -> F) -> Result<F::Output>;
    async fn try_run[T, E: From<Error>, F: Future<Output = Result<T, E>>](it: It, a: impl FnOnce(Lease) -> F) -> Result<T, E>;
    fn value(it: &It) -> &str;
}

record! {
    Holder:
    fence: Option<Fence>;
    label: Option<String>;
    remaining: Option<Duration>;
    since: Option<SystemTime>;
    value: String;
    fn permits(it: &It) -> Option<u32>;
}

record! {
    Inspection:
    holder: Option<Holder>;
    last_run: Option<LastRun>;
    server_time: SystemTime;
    settles: Option<Duration>;
    shares: Option<Shares>;
    waiters: Vec<Waiter>;
    waiting: u64;
}

record! {
    Key:
    fn as_bytes(it: &It) -> &[u8];
    fn new(a: &[u8]) -> It;
}

record! {
    LastRun:
    due: SystemTime;
    ended: Option<SystemTime>;
    exit_code: Option<u8>;
    is_running: bool;
    label: Option<String>;
    started: SystemTime;
    tries: u32;
    fn is_missed(it: &It) -> bool;
}

record! {
    Lease:
    fn cancellation_token(it: &It) -> CancellationToken;
    fn ended(it: &It) -> impl Future<Output = ()> + Send + 'static + use<>;
    fn ended_token(it: &It) -> CancellationToken;
    fn ended_within(it: &It, a: Duration) -> bool;
    fn fence(it: &It) -> Option<Fence>;
    fn is_valid(it: &It) -> bool;
    fn loss(it: &It) -> Option<Loss>;
    fn lost(it: &It) -> impl Future<Output = ()> + Send + 'static + use<>;
    fn lost_key(it: &It) -> Option<&Key>;
    fn lost_within(it: &It, a: Duration) -> bool;
    fn remaining(it: &It) -> Duration;
    fn renewal_fault(it: &It) -> Option<Cause>;
    fn valid_for(it: &It) -> Duration;
}

record! {
    MultiGuard:
    fn cancellation_token(it: &It) -> CancellationToken;
    async fn extend(it: &mut It, a: Duration) -> Result<()>;
    fn fence(it: &It, a: impl Bytes) -> Option<Fence>;
    fn guards(it: &It) -> &[Guard];
    fn into_guards(it: It) -> Vec<Guard>;
    fn is_valid(it: &It) -> bool;
    fn leak(it: It);
    fn lease(it: &It) -> Lease;
    fn lost(it: &It) -> impl Future<Output = ()> + Send + 'static + use<>;
    fn refund(it: &It);
    async fn release(it: It) -> Result<()>;
    fn remaining(it: &It) -> Duration;
    async fn run[F: Future](it: It, a: impl FnOnce(Lease) -> F) -> Result<F::Output>;
    async fn try_run[T, E: From<Error>, F: Future<Output = Result<T, E>>](it: It, a: impl FnOnce(Lease) -> F) -> Result<T, E>;
}

record! {
    RedisMutex:
    async fn acquire(it: &It, a: impl Bytes) -> Result<Guard>;
    fn acquire_all(it: &It, a: impl IntoIterator<Item = impl Bytes>) -> impl Future<Output = Result<MultiGuard>> + Send;
    fn address(it: &It) -> &str;
    async fn adopt(it: &It, a: impl Bytes, b: impl AsRef<str>) -> Result<Guard>;
    fn builder(a: impl Into<String>) -> Builder;
    fn builder_for(a: &Address) -> Builder;
    fn check_expiry(it: &It, a: Duration) -> Result<()>;
    async fn connect(a: impl Into<String>) -> Result<It>;
    async fn extend_by_token(it: &It, a: impl Bytes, b: impl AsRef<str>, c: Duration) -> Result<()>;
    async fn flush(it: &It) -> bool;
    async fn get_or_compute[T: Into<Vec<u8>>](it: &It, a: impl Bytes, b: Duration, c: impl AsyncFnOnce() -> T) -> Result<Vec<u8>>;
    async fn holder(it: &It, a: impl Bytes) -> Result<Option<Holder>>;
    async fn inspect(it: &It, a: impl Bytes) -> Result<Inspection>;
    async fn inspect_all(it: &It, a: &[impl Bytes]) -> Result<Vec<Result<Inspection, Error>>>;
    async fn invalidate(it: &It, a: impl Bytes) -> Result<()>;
    async fn lead[F: Future](it: &It, a: impl Bytes, b: impl FnOnce(Lease) -> F + Clone) -> Result<F::Output>;
    async fn lead_with_retry[T, E: Display, F: Future<Output = Result<T, E>>](it: &It, a: impl Bytes, b: Duration, c: impl FnOnce(Lease) -> F + Clone) -> Result<T>;
    async fn next_holder(it: &It, a: impl Bytes, b: Option<&Holder>) -> Result<Option<Holder>>;
    async fn once(it: &It, a: impl Bytes, b: impl Into<Schedule>) -> Result<Once>;
    async fn release_by_force(it: &It, a: impl Bytes) -> Result<bool>;
    async fn release_by_token(it: &It, a: impl Bytes, b: impl AsRef<str>) -> Result<()>;
    fn repeat(it: &It, a: impl Bytes, b: impl Into<Schedule>) -> Turns;
    fn shared(it: It) -> It;
    async fn try_acquire(it: &It, a: impl Bytes) -> Result<Option<Guard>>;
    fn try_acquire_all(it: &It, a: impl IntoIterator<Item = impl Bytes>) -> impl Future<Output = Result<Option<MultiGuard>>> + Send;
    async fn try_get_or_compute[T: Into<Vec<u8>>, E: From<Error>](it: &It, a: impl Bytes, b: Duration, c: impl AsyncFnOnce() -> Result<T, E>) -> Result<Vec<u8>, E>;
    async fn try_get_or_compute_with_ttl[T: Into<Vec<u8>>, E: From<Error>](it: &It, a: impl Bytes, b: impl FnOnce(&[u8]) -> Duration, c: impl AsyncFnOnce() -> Result<T, E>) -> Result<Vec<u8>, E>;
    async fn try_with[T, E: From<Error>](it: &It, a: impl Bytes, b: impl AsyncFnOnce() -> Result<T, E>) -> Result<T, E>;
    fn wait_trouble(it: &It, a: impl Bytes) -> Option<Cause>;
    async fn with[T](it: &It, a: impl Bytes, b: impl AsyncFnOnce() -> T) -> Result<T>;
    fn with_block_time(it: It, a: Duration) -> It;
    fn with_delay(it: It, a: Duration) -> It;
    fn with_expiry(it: It, a: impl Into<Option<Duration>>) -> It;
    fn with_label(it: It, a: impl Into<String>) -> It;
    fn with_limit(it: It, a: impl Into<Option<u32>>) -> It;
    fn with_max_hold(it: It, a: impl Into<Option<Duration>>) -> It;
    fn with_min_hold(it: It, a: Duration) -> It;
    fn with_on_unavailable(it: It, a: OnUnavailable) -> It;
    fn with_permits(it: It, a: u32) -> It;
    fn with_prefix(it: It, a: impl Bytes) -> It;
    fn with_renew(it: It, a: bool) -> It;
    fn with_shared(it: It, a: bool) -> It;
    fn with_value(it: It, a: impl Into<String>) -> It;
    fn with_wait_for_release(it: It, a: bool) -> It;
}

record! {
    Schedule:
    fn cron(a: &str) -> Result<It>;
    fn every(a: Duration) -> Result<It>;
    fn from(a: Duration) -> It;
    fn max_late(it: It, a: Duration) -> Result<It>;
    fn retries(it: It, a: u32) -> It;
    fn retry_delay(it: It, a: Duration) -> It;
    fn tz(it: It, a: &str) -> Result<It>;
}

record! {
    Shares:
    count: u64;
    holders: Vec<Holder>;
    limit: Option<u32>;
    permits: u64;
}

record! {
    TestServer:
    fn start() -> std::io::Result<It>;
    fn url(it: &It) -> &str;
}

record! {
    Turn:
    async fn decline(it: It) -> Result<()>;
    fn due(it: &It) -> SystemTime;
    async fn finish(it: It, a: u8) -> Result<()>;
    fn guard(it: &It) -> &Guard;
    fn into_guard(it: It) -> Guard;
    async fn try_run[T, E: From<Error>, F: Future<Output = Result<T, E>>](it: It, a: impl FnOnce(Lease) -> F) -> Result<T, E>;
}

record! {
    Turns:
    fn next(it: &mut It) -> impl Future<Output = Result<Turn>> + Send;
}

record! {
    Value:
    fn bytes(it: &It) -> Option<&[u8]>;
    fn count(it: &It) -> Option<u64>;
    fn int(it: &It) -> Option<i64>;
    fn list(it: &It) -> Option<&[Value]>;
}

record! {
    Waiter:
    label: Option<String>;
    polls: bool;
    since: SystemTime;
    value: String;
}

record! {
    blocking::Builder:
    fn acknowledged_by(it: It, a: u32) -> It;
    fn after_failover(it: It, a: AfterFailover) -> It;
    fn after_restart(it: It, a: AfterRestart) -> It;
    fn always_pause(it: It) -> It;
    fn block_time(it: It, a: Duration) -> It;
    fn build(it: It) -> Result<blocking::RedisMutex>;
    fn connect(it: It) -> Result<blocking::RedisMutex>;
    fn credentials(it: It, a: impl Fn() -> Result<(Option<String>, Option<String>), String> + Send + Sync + 'static) -> It;
    fn delay(it: It, a: Duration) -> It;
    fn expiry(it: It, a: Duration) -> It;
    fn fence_retention(it: It, a: Duration) -> It;
    fn label(it: It, a: impl Into<String>) -> It;
    fn longest_lease(it: It, a: Duration) -> It;
    fn max_hold(it: It, a: Duration) -> It;
    fn min_hold(it: It, a: Duration) -> It;
    fn node(it: It, a: impl Into<String>) -> It;
    fn on_unavailable(it: It, a: OnUnavailable) -> It;
    fn prefix(it: It, a: impl Bytes) -> It;
    fn renew(it: It, a: bool) -> It;
    fn reply_timeout(it: It, a: Duration) -> It;
    fn tls_client(it: It, a: impl Into<Vec<u8>>, b: impl Into<Vec<u8>>) -> It;
    fn tls_roots(it: It, a: impl Into<Vec<u8>>) -> It;
    fn wait_for_release(it: It, a: bool) -> It;
}

record! {
    blocking::Guard:
    fn cancellation_token(it: &It) -> CancellationToken;
    fn downgrade(it: It) -> Result<It, DowngradeError<It>>;
    fn extend(it: &mut It, a: Duration) -> Result<()>;
    fn fence(it: &It) -> Option<Fence>;
    fn into_value(it: It) -> String;
    fn is_valid(it: &It) -> bool;
    fn key(it: &It) -> &Key;
    fn leak(it: It);
    fn lease(it: &It) -> Lease;
    fn lost(it: &It);
    fn lost_within(it: &It, a: Duration) -> bool;
    fn note_end(it: &It, a: u8) -> Result<()>;
    fn refund(it: &It);
    fn release(it: It) -> Result<()>;
    fn remaining(it: &It) -> Duration;
    fn value(it: &It) -> &str;
}

record! {
    blocking::MultiGuard:
    fn cancellation_token(it: &It) -> CancellationToken;
    fn extend(it: &mut It, a: Duration) -> Result<()>;
    fn fence(it: &It, a: impl Bytes) -> Option<Fence>;
    fn guards(it: &It) -> &[blocking::Guard];
    fn into_guards(it: It) -> Vec<blocking::Guard>;
    fn is_valid(it: &It) -> bool;
    fn leak(it: It);
    fn lease(it: &It) -> Lease;
    fn lost(it: &It);
    fn lost_within(it: &It, a: Duration) -> bool;
    fn refund(it: &It);
    fn release(it: It) -> Result<()>;
    fn remaining(it: &It) -> Duration;
}

record! {
    blocking::RedisMutex:
    fn acquire(it: &It, a: impl Bytes) -> Result<blocking::Guard>;
    fn acquire_all(it: &It, a: impl IntoIterator<Item = impl Bytes>) -> Result<blocking::MultiGuard>;
    fn address(it: &It) -> &str;
    fn adopt(it: &It, a: impl Bytes, b: impl AsRef<str>) -> Result<blocking::Guard>;
    fn builder(a: impl Into<String>) -> blocking::Builder;
    fn builder_for(a: &Address) -> blocking::Builder;
    fn check_expiry(it: &It, a: Duration) -> Result<()>;
    fn connect(a: impl Into<String>) -> Result<It>;
    fn extend_by_token(it: &It, a: impl Bytes, b: impl AsRef<str>, c: Duration) -> Result<()>;
    fn flush(it: &It) -> bool;
    fn get_or_compute[T: Into<Vec<u8>>](it: &It, a: impl Bytes, b: Duration, c: impl FnOnce() -> T) -> Result<Vec<u8>>;
    fn holder(it: &It, a: impl Bytes) -> Result<Option<Holder>>;
    fn inspect(it: &It, a: impl Bytes) -> Result<Inspection>;
    fn inspect_all(it: &It, a: &[impl Bytes]) -> Result<Vec<Result<Inspection, Error>>>;
    fn invalidate(it: &It, a: impl Bytes) -> Result<()>;
    fn lead[T](it: &It, a: impl Bytes, b: impl FnMut(&blocking::Guard) -> T) -> Result<T>;
    fn lead_with_retry[T, E: Display](it: &It, a: impl Bytes, b: Duration, c: impl FnMut(&blocking::Guard) -> Result<T, E>) -> Result<T>;
    fn next_holder(it: &It, a: impl Bytes, b: Option<&Holder>) -> Result<Option<Holder>>;
    fn once(it: &It, a: impl Bytes, b: impl Into<Schedule>) -> Result<Once<blocking::Turn>>;
    fn release_by_force(it: &It, a: impl Bytes) -> Result<bool>;
    fn release_by_token(it: &It, a: impl Bytes, b: impl AsRef<str>) -> Result<()>;
    fn repeat(it: &It, a: impl Bytes, b: impl Into<Schedule>) -> blocking::Turns;
    fn servers(it: &It) -> Result<Vec<blocking::Server>>;
    fn shared(it: It) -> It;
    fn try_acquire(it: &It, a: impl Bytes) -> Result<Option<blocking::Guard>>;
    fn try_acquire_all(it: &It, a: impl IntoIterator<Item = impl Bytes>) -> Result<Option<blocking::MultiGuard>>;
    fn try_get_or_compute[T: Into<Vec<u8>>, E: From<Error>](it: &It, a: impl Bytes, b: Duration, c: impl FnOnce() -> Result<T, E>) -> Result<Vec<u8>, E>;
    fn try_get_or_compute_with_ttl[T: Into<Vec<u8>>, E: From<Error>](it: &It, a: impl Bytes, b: impl FnOnce(&[u8]) -> Duration, c: impl FnOnce() -> Result<T, E>) -> Result<Vec<u8>, E>;
    fn try_with[T, E: From<Error>](it: &It, a: impl Bytes, b: impl FnOnce(&blocking::Guard) -> Result<T, E>) -> Result<T, E>;
    fn wait_trouble(it: &It, a: impl Bytes) -> Option<Cause>;
    fn with[T](it: &It, a: impl Bytes, b: impl FnOnce(&blocking::Guard) -> T) -> Result<T>;
    fn with_block_time(it: It, a: Duration) -> It;
    fn with_delay(it: It, a: Duration) -> It;
    fn with_expiry(it: It, a: impl Into<Option<Duration>>) -> It;
    fn with_label(it: It, a: impl Into<String>) -> It;
    fn with_limit(it: It, a: impl Into<Option<u32>>) -> It;
    fn with_max_hold(it: It, a: impl Into<Option<Duration>>) -> It;
    fn with_min_hold(it: It, a: Duration) -> It;
    fn with_on_unavailable(it: It, a: OnUnavailable) -> It;
    fn with_permits(it: It, a: u32) -> It;
    fn with_prefix(it: It, a: impl Bytes) -> It;
    fn with_renew(it: It, a: bool) -> It;
    fn with_shared(it: It, a: bool) -> It;
    fn with_value(it: It, a: impl Into<String>) -> It;
    fn with_wait_for_release(it: It, a: bool) -> It;
}

record! {
    blocking::Server:
    fn command(it: &It, a: &[impl Bytes]) -> Result<Value>;
    fn commands[W: Bytes](it: &It, a: &[impl AsRef<[W]>]) -> Result<Vec<Result<Value, Error>>>;
}

record! {
    blocking::Turn:
    fn decline(it: It) -> Result<()>;
    fn due(it: &It) -> SystemTime;
    fn finish(it: It, a: u8) -> Result<()>;
    fn guard(it: &It) -> &blocking::Guard;
    fn into_guard(it: It) -> blocking::Guard;
    fn try_run[T, E: From<Error>](it: It, a: impl FnOnce(&blocking::Guard) -> Result<T, E>) -> Result<T, E>;
}

record! {
    blocking::Turns:
    fn next(it: &mut It) -> Option<Result<blocking::Turn>>;
}

record! {
    clock::Instant:
    fn earlier(it: It, a: Duration) -> It;
    fn until(it: It, a: It) -> Duration;
}

record! {
    event_loop::Connection:
    fn flush(it: &It, a: &Waker) -> bool;
    fn read_ready(it: &It) -> bool;
}

#[rustfmt::skip]
mod others {
    use super::*;

    fn interruptible<T>(a: impl FnMut() -> bool + 'static, b: impl FnOnce() -> T) -> T { blocking::interruptible(a, b) }
    fn build(a: Builder, b: impl Fn(event_loop::Connection) + Send + Sync + 'static) -> Result<RedisMutex> { event_loop::build(a, b) }
    fn now() -> clock::Instant { clock::now() }
    fn max_result_bytes() -> usize { redismutex::MAX_RESULT_BYTES }
    fn due_at(it: Schedule) -> Result<()> { it.due_at(0).map(drop) }
    fn fence(it: Fence) -> [u64; 3] { [it.0, it.into(), Fence(1).0] }
    fn fence_as_i64(it: Fence) -> Result<i64, std::num::TryFromIntError> { it.try_into() }
    fn fence_from_text(a: &str) -> Result<Fence, std::num::ParseIntError> { a.parse() }
    fn fence_with_serde(it: Fence) -> impl serde::Serialize + serde::de::DeserializeOwned { it }
    fn key(it: Key) -> impl AsRef<[u8]> + PartialEq<str> + PartialEq<&'static str> { it }
    fn instant(it: clock::Instant) -> (u64, [clock::Instant; 2]) { (it.0, [it + Duration::ZERO, clock::Instant::NEVER]) }
}

#[rustfmt::skip]
mod enums {
    use super::*;

    fn error(it: Error) {
        match it {
            Error::BlockTimeExceeded { key, waited, holder, held_for, waiting, is_computing, free_in, .. } => {
                is::<(Key, Duration, Option<String>, Option<Duration>)>((key, waited, holder, held_for));
                is::<(Option<u64>, bool, Option<Duration>)>((waiting, is_computing, free_in));
            }
            Error::Config { key, message, .. } => is::<(Option<Key>, String)>((key, message)),
            Error::Denied { key, cause, .. } => is::<(Option<Key>, Cause)>((key, cause)),
            Error::Lost { key, loss, .. } => is::<(Key, Loss)>((key, loss)),
            Error::Unavailable { key, cause, .. } => is::<(Option<Key>, Cause)>((key, cause)),
            _ => is([Error::Forked, Error::Interrupted]),
        }
    }
    fn after_failover() -> [AfterFailover; 2] { [AfterFailover::Pause, AfterFailover::GrantAtOnce] }
    fn after_restart() -> [AfterRestart; 4] { [AfterRestart::Pause, AfterRestart::Local, AfterRestart::AlwaysPause, AfterRestart::GrantAtOnce] }
    fn after_restart_from_text(a: &str) -> Result<AfterRestart, String> { a.parse() }
    fn loss() -> [Loss; 3] { [Loss::Expired(Some(String::new())), Loss::MaxHold, Loss::TakenAway] }
    fn on_unavailable() -> [OnUnavailable; 2] { [OnUnavailable::Fail, OnUnavailable::Compute] }

    // These enums are exhaustive, so a new variant breaks a user's `match`.
    fn once(it: Once) {
        match it {
            Once::Run(turn) => is::<Turn>(turn),
            Once::Done { last, next, .. } => is::<(LastRun, SystemTime)>((last, next)),
        }
    }
    fn value(it: Value) {
        match it {
            Value::Nil => {}
            Value::Int(number) => is::<i64>(number),
            Value::Bytes(bytes) => is::<Vec<u8>>(bytes),
            Value::List(values) => is::<Vec<Value>>(values),
        }
    }
}

mod traits {
    use super::*;
    use std::hash::Hash;

    fn debug<T: Debug>() {}
    fn display<T: Display>() {}
    fn clone<T: Clone>() {}
    fn equal<T: Clone + Debug + Eq>() {}
    fn ordered<T: Clone + Debug + Ord + Hash>() {}
    fn copy<T: Copy>() {}
    fn default<T: Default>() {}
    fn error<T: std::error::Error>() {}
    fn threads<T: Send + Sync + 'static>() {}
    fn iterator<T: Iterator>() {}
    fn descriptor<T: std::os::fd::AsFd>() {}

    fn all() {
        debug::<(RedisMutex, Builder, Guard, Turn, Once, Lease, Schedule, Cause)>();
        debug::<(blocking::RedisMutex, blocking::Builder, blocking::Guard, blocking::Turn)>();
        clone::<(RedisMutex, Builder, Lease, Schedule, Cause, event_loop::Connection)>();
        clone::<(blocking::RedisMutex, blocking::Builder, blocking::Server)>();
        equal::<(Loss, Holder, Waiter, Inspection, LastRun, Value, AfterRestart)>();
        ordered::<(Key, Fence, clock::Instant)>();
        copy::<(Fence, clock::Instant, AfterRestart)>();
        default::<(clock::Instant, AfterRestart)>();
        display::<Key>();
        display::<Fence>();
        display::<Cause>();
        display::<Loss>();
        debug::<(MultiGuard, blocking::MultiGuard)>();
        equal::<(Shares, AfterFailover)>();
        copy::<AfterFailover>();
        default::<AfterFailover>();
        equal::<OnUnavailable>();
        copy::<OnUnavailable>();
        default::<OnUnavailable>();
        error::<Error>();
        error::<Cause>();
        error::<DowngradeError>();
        error::<DowngradeError<blocking::Guard>>();
        threads::<(RedisMutex, Builder, Guard, MultiGuard, Turn, Lease, Schedule, Error)>();
        threads::<(blocking::RedisMutex, blocking::Guard, blocking::MultiGuard, blocking::Turn)>();
        debug::<(Turns, blocking::Turns, TestServer)>();
        threads::<(Turns, blocking::Turns, TestServer)>();
        debug::<Address>();
        clone::<Address>();
        threads::<Address>();
        threads::<(Cause, Fence, Holder, Inspection, Key, LastRun, Loss, Once, Shares, Waiter)>();
        threads::<(DowngradeError, blocking::Builder)>();
        iterator::<blocking::Turns>();
        descriptor::<event_loop::Connection>();
    }
}

mod attribute {
    use redismutex::{self as renamed, Error};
    use std::time::Duration;

    #[redismutex::with_redismutex(mutex, key = "report:{id}")]
    async fn report(mutex: &redismutex::RedisMutex, id: u32) -> Result<u32, redismutex::Error> {
        Ok(id)
    }

    #[redismutex::with_redismutex(
        mutex,
        key = "{{shop}}:{day:?}",
        block_time = day,
        delay = Duration::ZERO,
        expiry = Duration::ZERO,
        renew = true,
        min_hold = Duration::ZERO,
        max_hold = Duration::ZERO,
        label = "label",
        limit = 5,
        permits = 2,
        shared = false,
        wait_for_release = false,
        crate = renamed,
    )]
    async fn options(mutex: &redismutex::RedisMutex, day: Duration) -> Result<(), Error> {
        Ok(())
    }

    struct Index {
        mutex: redismutex::blocking::RedisMutex,
        name: String,
    }

    impl Index {
        #[redismutex::with_redismutex(self.mutex, key = "index:{self.name}", shared)]
        fn search(&self) -> Result<(), Error> {
            Ok(())
        }

        #[redismutex::with_redismutex(self.mutex, key = self.name.as_bytes())]
        fn rebuild(&mut self) -> Result<(), Error> {
            Ok(())
        }
    }

    #[redismutex::with_redismutex(mutex, key = "report", lease = held)]
    async fn lease(mutex: &redismutex::RedisMutex) -> Result<redismutex::Lease, Error> {
        Ok(held)
    }
}

#[rustfmt::skip]
mod tower {
    use super::{Debug, Duration, RedisMutex};
    use axum::Router;
    use axum::extract::{FromRef, FromRequestParts, Path, Request};
    use axum::http::StatusCode;
    use redismutex_tower::{ExtractedKey, LockKey, MutexLayer, MutexService, OnUnavailable};

    struct Account;

    impl LockKey for Account {
        type Parts = Path<String>;
        fn key(parts: &Self::Parts) -> String { parts.0.clone() }
    }

    fn configure<K: LockKey>(a: RedisMutex) -> RedisMutex { K::configure(a) }
    fn new(router: Router, a: RedisMutex) -> Router { router.layer(MutexLayer::new(a, |_: &Request| None::<String>)) }
    fn of<K: LockKey<Parts: FromRequestParts<S>>, S>(a: S) -> MutexLayer<ExtractedKey<K, S>> where RedisMutex: FromRef<S> { MutexLayer::of::<K, S>(a) }
    fn route_layer(router: Router, a: RedisMutex) -> Router { router.route_layer(MutexLayer::of::<Account, _>(a)) }
    fn busy_status<K>(it: MutexLayer<K>, a: StatusCode) -> MutexLayer<K> { it.busy_status(a) }
    fn on_unavailable<K>(it: MutexLayer<K>, a: OnUnavailable) -> MutexLayer<K> { it.on_unavailable(a) }
    fn retry_after<K>(it: MutexLayer<K>, a: Duration) -> MutexLayer<K> { it.retry_after(a) }
    fn wait<K>(it: MutexLayer<K>, a: Duration) -> MutexLayer<K> { it.wait(a) }
    fn layer<K: Clone>(it: MutexLayer<K>) -> impl Clone + Debug { it }
    fn service(it: MutexService<(), ()>) -> impl Clone + Debug { it }
    fn service_without_bounds<S, K>(_: MutexService<S, K>) {}
    fn extracted_key<K, S: Clone>(it: ExtractedKey<K, S>) -> impl Clone + Debug { it }
    fn actions() -> [impl Copy + Debug + Default + Eq; 2] { [OnUnavailable::Refuse, OnUnavailable::Run] }
}
