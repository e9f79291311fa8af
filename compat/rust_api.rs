//! Uses each public Rust item of every release with the signature that it had. The check is that
//! this file compiles. A release adds lines here, and changes none.

use redismutex::Error;
use std::task::Waker;
use std::time::{Duration, SystemTime};
use tokio_util::sync::CancellationToken;

mod blocking_builder {
    use super::*;

    type It = redismutex::blocking::Builder;

    fn acknowledged_by(it: It, a: u32) -> It {
        It::acknowledged_by(it, a)
    }
    fn after_restart(it: It, a: redismutex::AfterRestart) -> It {
        It::after_restart(it, a)
    }
    fn block_time(it: It, a: Duration) -> It {
        It::block_time(it, a)
    }
    fn build(it: It) -> Result<redismutex::blocking::RedisMutex, Error> {
        It::build(it)
    }
    fn connect(it: It) -> Result<redismutex::blocking::RedisMutex, Error> {
        It::connect(it)
    }
    fn credentials(
        it: It,
        a: impl Fn() -> Result<(Option<String>, Option<String>), String> + Send + Sync + 'static,
    ) -> It {
        It::credentials(it, a)
    }
    fn delay(it: It, a: Duration) -> It {
        It::delay(it, a)
    }
    fn expiry(it: It, a: Duration) -> It {
        It::expiry(it, a)
    }
    fn label(it: It, a: impl Into<String>) -> It {
        It::label(it, a)
    }
    fn longest_lease(it: It, a: Duration) -> It {
        It::longest_lease(it, a)
    }
    fn max_hold(it: It, a: Duration) -> It {
        It::max_hold(it, a)
    }
    fn node(it: It, a: impl Into<String>) -> It {
        It::node(it, a)
    }
    fn renew(it: It, a: bool) -> It {
        It::renew(it, a)
    }
    fn tls_client(it: It, a: impl Into<Vec<u8>>, b: impl Into<Vec<u8>>) -> It {
        It::tls_client(it, a, b)
    }
    fn tls_roots(it: It, a: impl Into<Vec<u8>>) -> It {
        It::tls_roots(it, a)
    }
    fn after_failover(it: It, a: redismutex::AfterFailover) -> It {
        It::after_failover(it, a)
    }
    fn wait_for_release(it: It, a: bool) -> It {
        It::wait_for_release(it, a)
    }
    fn fence_retention(it: It, a: Duration) -> It {
        It::fence_retention(it, a)
    }
    fn min_hold(it: It, a: Duration) -> It {
        It::min_hold(it, a)
    }
    fn on_unavailable(it: It, a: redismutex::OnUnavailable) -> It {
        It::on_unavailable(it, a)
    }
    fn prefix(it: It, a: impl AsRef<[u8]>) -> It {
        It::prefix(it, a)
    }
    fn reply_timeout(it: It, a: Duration) -> It {
        It::reply_timeout(it, a)
    }
}

mod blocking_guard {
    use super::*;

    type It = redismutex::blocking::Guard;

    fn cancellation_token(it: &It) -> CancellationToken {
        It::cancellation_token(it)
    }
    fn extend(it: &mut It, a: Duration) -> Result<(), Error> {
        It::extend(it, a)
    }
    fn fence(it: &It) -> Option<redismutex::Fence> {
        It::fence(it)
    }
    fn into_value(it: It) -> String {
        It::into_value(it)
    }
    fn is_valid(it: &It) -> bool {
        It::is_valid(it)
    }
    fn key(it: &It) -> &redismutex::Key {
        It::key(it)
    }
    fn leak(it: It) {
        It::leak(it);
    }
    fn lease(it: &It) -> redismutex::Lease {
        It::lease(it)
    }
    fn lost(it: &It) {
        It::lost(it);
    }
    fn lost_within(it: &It, a: Duration) -> bool {
        It::lost_within(it, a)
    }
    fn note_end(it: &It, a: u8) -> Result<(), Error> {
        It::note_end(it, a)
    }
    fn release(it: It) -> Result<(), Error> {
        It::release(it)
    }
    fn remaining(it: &It) -> Duration {
        It::remaining(it)
    }
    fn value(it: &It) -> &str {
        It::value(it)
    }
    fn downgrade(it: It) -> Result<It, redismutex::DowngradeError<It>> {
        It::downgrade(it)
    }
}

mod blocking_redis_mutex {
    use super::*;

    type It = redismutex::blocking::RedisMutex;

    fn acquire(it: &It, a: impl AsRef<[u8]>) -> Result<redismutex::blocking::Guard, Error> {
        It::acquire(it, a)
    }
    fn address(it: &It) -> &str {
        It::address(it)
    }
    fn adopt(
        it: &It,
        a: impl AsRef<[u8]>,
        b: impl AsRef<str>,
    ) -> Result<redismutex::blocking::Guard, Error> {
        It::adopt(it, a, b)
    }
    fn builder(a: impl Into<String>) -> redismutex::blocking::Builder {
        It::builder(a)
    }
    fn connect(a: impl Into<String>) -> Result<It, Error> {
        It::connect(a)
    }
    fn holder(it: &It, a: impl AsRef<[u8]>) -> Result<Option<redismutex::Holder>, Error> {
        It::holder(it, a)
    }
    fn inspect(it: &It, a: impl AsRef<[u8]>) -> Result<redismutex::Inspection, Error> {
        It::inspect(it, a)
    }
    fn inspect_all(
        it: &It,
        a: &[impl AsRef<[u8]>],
    ) -> Result<Vec<Result<redismutex::Inspection, Error>>, Error> {
        It::inspect_all(it, a)
    }
    fn once(
        it: &It,
        a: impl AsRef<[u8]>,
        b: impl Into<redismutex::Schedule>,
    ) -> Result<redismutex::Once<redismutex::blocking::Turn>, Error> {
        It::once(it, a, b)
    }
    fn release_by_force(it: &It, a: impl AsRef<[u8]>) -> Result<bool, Error> {
        It::release_by_force(it, a)
    }
    fn servers(it: &It) -> Result<Vec<redismutex::blocking::Server>, Error> {
        It::servers(it)
    }
    fn try_acquire(
        it: &It,
        a: impl AsRef<[u8]>,
    ) -> Result<Option<redismutex::blocking::Guard>, Error> {
        It::try_acquire(it, a)
    }
    fn try_with<T, E: From<Error>>(
        it: &It,
        a: impl AsRef<[u8]>,
        b: impl FnOnce(&redismutex::blocking::Guard) -> Result<T, E>,
    ) -> Result<T, E> {
        It::try_with(it, a, b)
    }
    fn wait_trouble(it: &It, a: impl AsRef<[u8]>) -> Option<redismutex::Cause> {
        It::wait_trouble(it, a)
    }
    fn with<T>(
        it: &It,
        a: impl AsRef<[u8]>,
        b: impl FnOnce(&redismutex::blocking::Guard) -> T,
    ) -> Result<T, Error> {
        It::with(it, a, b)
    }
    fn with_block_time(it: It, a: Duration) -> It {
        It::with_block_time(it, a)
    }
    fn with_delay(it: It, a: Duration) -> It {
        It::with_delay(it, a)
    }
    fn with_expiry(it: It, a: impl Into<Option<Duration>>) -> It {
        It::with_expiry(it, a)
    }
    fn with_label(it: It, a: impl Into<String>) -> It {
        It::with_label(it, a)
    }
    fn with_max_hold(it: It, a: impl Into<Option<Duration>>) -> It {
        It::with_max_hold(it, a)
    }
    fn with_renew(it: It, a: bool) -> It {
        It::with_renew(it, a)
    }
    fn with_value(it: It, a: impl Into<String>) -> It {
        It::with_value(it, a)
    }
    fn acquire_all(
        it: &It,
        a: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<redismutex::blocking::MultiGuard, Error> {
        It::acquire_all(it, a)
    }
    fn try_acquire_all(
        it: &It,
        a: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Option<redismutex::blocking::MultiGuard>, Error> {
        It::try_acquire_all(it, a)
    }
    fn check_expiry(it: &It, a: Duration) -> Result<(), Error> {
        It::check_expiry(it, a)
    }
    fn get_or_compute<T: Into<Vec<u8>>>(
        it: &It,
        a: impl AsRef<[u8]>,
        b: Duration,
        c: impl FnOnce() -> T,
    ) -> Result<Vec<u8>, Error> {
        It::get_or_compute(it, a, b, c)
    }
    fn try_get_or_compute<T: Into<Vec<u8>>, E: From<Error>>(
        it: &It,
        a: impl AsRef<[u8]>,
        b: Duration,
        c: impl FnOnce() -> Result<T, E>,
    ) -> Result<Vec<u8>, E> {
        It::try_get_or_compute(it, a, b, c)
    }
    fn shared(it: It) -> It {
        It::shared(it)
    }
    fn with_limit(it: It, a: impl Into<Option<u32>>) -> It {
        It::with_limit(it, a)
    }
    fn with_permits(it: It, a: u32) -> It {
        It::with_permits(it, a)
    }
    fn with_shared(it: It, a: bool) -> It {
        It::with_shared(it, a)
    }
    fn with_wait_for_release(it: It, a: bool) -> It {
        It::with_wait_for_release(it, a)
    }
    fn invalidate(it: &It, a: impl AsRef<[u8]>) -> Result<(), Error> {
        It::invalidate(it, a)
    }
    fn try_get_or_compute_with_ttl<T: Into<Vec<u8>>, E: From<Error>>(
        it: &It,
        a: impl AsRef<[u8]>,
        b: impl FnOnce(&[u8]) -> Duration,
        c: impl FnOnce() -> Result<T, E>,
    ) -> Result<Vec<u8>, E> {
        It::try_get_or_compute_with_ttl(it, a, b, c)
    }
    fn with_min_hold(it: It, a: Duration) -> It {
        It::with_min_hold(it, a)
    }
    fn with_on_unavailable(it: It, a: redismutex::OnUnavailable) -> It {
        It::with_on_unavailable(it, a)
    }
    fn flush(it: &It) -> bool {
        It::flush(it)
    }
    fn next_holder(
        it: &It,
        a: impl AsRef<[u8]>,
        b: Option<&redismutex::Holder>,
    ) -> Result<Option<redismutex::Holder>, Error> {
        It::next_holder(it, a, b)
    }
    fn repeat(
        it: &It,
        a: impl AsRef<[u8]>,
        b: impl Into<redismutex::Schedule>,
    ) -> redismutex::blocking::Turns {
        It::repeat(it, a, b)
    }
    fn with_prefix(it: It, a: impl AsRef<[u8]>) -> It {
        It::with_prefix(it, a)
    }
    fn lead<T>(
        it: &It,
        a: impl AsRef<[u8]>,
        b: impl FnMut(&redismutex::blocking::Guard) -> T,
    ) -> Result<T, Error> {
        It::lead(it, a, b)
    }
    fn lead_with_retry<T, E: std::fmt::Display>(
        it: &It,
        a: impl AsRef<[u8]>,
        b: Duration,
        c: impl FnMut(&redismutex::blocking::Guard) -> Result<T, E>,
    ) -> Result<T, Error> {
        It::lead_with_retry(it, a, b, c)
    }
}

mod blocking_server {
    use super::*;

    type It = redismutex::blocking::Server;

    fn command(it: &It, a: &[impl AsRef<[u8]>]) -> Result<redismutex::Value, Error> {
        It::command(it, a)
    }
    fn commands<W: AsRef<[u8]>>(
        it: &It,
        a: &[impl AsRef<[W]>],
    ) -> Result<Vec<Result<redismutex::Value, Error>>, Error> {
        It::commands(it, a)
    }
}

mod blocking_turn {
    use super::*;

    type It = redismutex::blocking::Turn;

    fn decline(it: It) -> Result<(), Error> {
        It::decline(it)
    }
    fn due(it: &It) -> SystemTime {
        It::due(it)
    }
    fn finish(it: It, a: u8) -> Result<(), Error> {
        It::finish(it, a)
    }
    fn guard(it: &It) -> &redismutex::blocking::Guard {
        It::guard(it)
    }
    fn into_guard(it: It) -> redismutex::blocking::Guard {
        It::into_guard(it)
    }
    fn try_run<T, E: From<Error>>(
        it: It,
        a: impl FnOnce(&redismutex::blocking::Guard) -> Result<T, E>,
    ) -> Result<T, E> {
        It::try_run(it, a)
    }
}

mod blocking {
    fn interruptible<T>(a: impl FnMut() -> bool + 'static, b: impl FnOnce() -> T) -> T {
        redismutex::blocking::interruptible(a, b)
    }
}

mod clock {
    fn now() -> redismutex::clock::Instant {
        redismutex::clock::now()
    }
}

mod event_loop_connection {
    use super::*;

    type It = redismutex::event_loop::Connection;

    fn flush(it: &It, a: &Waker) -> bool {
        It::flush(it, a)
    }
    fn read_ready(it: &It) -> bool {
        It::read_ready(it)
    }
}

mod event_loop {
    use super::*;

    fn build(
        a: redismutex::Builder,
        b: impl Fn(redismutex::event_loop::Connection) + Send + Sync + 'static,
    ) -> Result<redismutex::RedisMutex, Error> {
        redismutex::event_loop::build(a, b)
    }
}

mod error {
    use super::*;

    type It = redismutex::Error;

    fn key(it: &It) -> Option<&redismutex::Key> {
        It::key(it)
    }
    fn of_busy(a: impl AsRef<[u8]>, b: Duration) -> It {
        It::of_busy(a, b)
    }
    fn of_loss(a: impl AsRef<[u8]>, b: redismutex::Loss) -> It {
        It::of_loss(a, b)
    }
    fn of_reply(a: impl AsRef<[u8]>, b: &str) -> It {
        It::of_reply(a, b)
    }
    fn retry_after(it: &It) -> Option<Duration> {
        It::retry_after(it)
    }
    fn free_in(it: It) {
        if let It::BlockTimeExceeded { free_in, .. } = it {
            is::<Option<Duration>>(free_in);
        }
    }
}

mod builder {
    use super::*;

    type It = redismutex::Builder;

    fn acknowledged_by(it: It, a: u32) -> It {
        It::acknowledged_by(it, a)
    }
    fn after_restart(it: It, a: redismutex::AfterRestart) -> It {
        It::after_restart(it, a)
    }
    fn block_time(it: It, a: Duration) -> It {
        It::block_time(it, a)
    }
    fn build(it: It) -> Result<redismutex::RedisMutex, Error> {
        It::build(it)
    }
    async fn connect(it: It) -> Result<redismutex::RedisMutex, Error> {
        It::connect(it).await
    }
    fn credentials(
        it: It,
        a: impl Fn() -> Result<(Option<String>, Option<String>), String> + Send + Sync + 'static,
    ) -> It {
        It::credentials(it, a)
    }
    fn delay(it: It, a: Duration) -> It {
        It::delay(it, a)
    }
    fn expiry(it: It, a: Duration) -> It {
        It::expiry(it, a)
    }
    fn label(it: It, a: impl Into<String>) -> It {
        It::label(it, a)
    }
    fn longest_lease(it: It, a: Duration) -> It {
        It::longest_lease(it, a)
    }
    fn max_hold(it: It, a: Duration) -> It {
        It::max_hold(it, a)
    }
    fn node(it: It, a: impl Into<String>) -> It {
        It::node(it, a)
    }
    fn renew(it: It, a: bool) -> It {
        It::renew(it, a)
    }
    fn tls_client(it: It, a: impl Into<Vec<u8>>, b: impl Into<Vec<u8>>) -> It {
        It::tls_client(it, a, b)
    }
    fn tls_roots(it: It, a: impl Into<Vec<u8>>) -> It {
        It::tls_roots(it, a)
    }
    fn after_failover(it: It, a: redismutex::AfterFailover) -> It {
        It::after_failover(it, a)
    }
    fn wait_for_release(it: It, a: bool) -> It {
        It::wait_for_release(it, a)
    }
    fn fence_retention(it: It, a: Duration) -> It {
        It::fence_retention(it, a)
    }
    fn min_hold(it: It, a: Duration) -> It {
        It::min_hold(it, a)
    }
    fn on_unavailable(it: It, a: redismutex::OnUnavailable) -> It {
        It::on_unavailable(it, a)
    }
    fn prefix(it: It, a: impl AsRef<[u8]>) -> It {
        It::prefix(it, a)
    }
    fn reply_timeout(it: It, a: Duration) -> It {
        It::reply_timeout(it, a)
    }
}

mod cause {
    type It = redismutex::Cause;

    fn code(it: &It) -> Option<&str> {
        It::code(it)
    }
    fn is_timeout(it: &It) -> bool {
        It::is_timeout(it)
    }
    fn retry_after(it: &It) -> Option<std::time::Duration> {
        It::retry_after(it)
    }
}

mod guard {
    use super::*;

    type It = redismutex::Guard;

    fn cancellation_token(it: &It) -> CancellationToken {
        It::cancellation_token(it)
    }
    async fn extend(it: &mut It, a: Duration) -> Result<(), Error> {
        It::extend(it, a).await
    }
    fn fence(it: &It) -> Option<redismutex::Fence> {
        It::fence(it)
    }
    fn into_value(it: It) -> String {
        It::into_value(it)
    }
    fn is_valid(it: &It) -> bool {
        It::is_valid(it)
    }
    fn key(it: &It) -> &redismutex::Key {
        It::key(it)
    }
    fn leak(it: It) {
        It::leak(it);
    }
    fn lease(it: &It) -> redismutex::Lease {
        It::lease(it)
    }
    fn lost(it: &It) -> impl Future<Output = ()> + Send + 'static {
        It::lost(it)
    }
    async fn note_end(it: &It, a: u8) -> Result<(), Error> {
        It::note_end(it, a).await
    }
    async fn release(it: It) -> Result<(), Error> {
        It::release(it).await
    }
    fn remaining(it: &It) -> Duration {
        It::remaining(it)
    }
    fn value(it: &It) -> &str {
        It::value(it)
    }
    async fn downgrade(it: It) -> Result<It, redismutex::DowngradeError<It>> {
        It::downgrade(it).await
    }
    async fn run<F: Future>(
        it: It,
        a: impl FnOnce(redismutex::Lease) -> F,
    ) -> Result<F::Output, Error> {
        It::run(it, a).await
    }
    async fn try_run<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        it: It,
        a: impl FnOnce(redismutex::Lease) -> F,
    ) -> Result<T, E> {
        It::try_run(it, a).await
    }
    fn lost_without_borrow(it: &It) -> impl Future<Output = ()> + Send + use<> {
        It::lost(it)
    }
}

mod holder {
    use super::*;

    type It = redismutex::Holder;

    fn fence(it: It) -> Option<redismutex::Fence> {
        it.fence
    }
    fn label(it: It) -> Option<String> {
        it.label
    }
    fn remaining(it: It) -> Option<Duration> {
        it.remaining
    }
    fn since(it: It) -> Option<SystemTime> {
        it.since
    }
    fn value(it: It) -> String {
        it.value
    }
    fn permits(it: &It) -> Option<u32> {
        It::permits(it)
    }
}

mod inspection {
    use super::*;

    type It = redismutex::Inspection;

    fn holder(it: It) -> Option<redismutex::Holder> {
        it.holder
    }
    fn last_run(it: It) -> Option<redismutex::LastRun> {
        it.last_run
    }
    fn server_time(it: It) -> SystemTime {
        it.server_time
    }
    fn settles(it: It) -> Option<Duration> {
        it.settles
    }
    fn waiters(it: It) -> Vec<redismutex::Waiter> {
        it.waiters
    }
    fn waiting(it: It) -> u64 {
        it.waiting
    }
    fn shares(it: It) -> Option<redismutex::Shares> {
        it.shares
    }
}

mod last_run {
    use super::*;

    type It = redismutex::LastRun;

    fn due(it: It) -> SystemTime {
        it.due
    }
    fn ended(it: It) -> Option<SystemTime> {
        it.ended
    }
    fn exit_code(it: It) -> Option<u8> {
        it.exit_code
    }
    fn is_running(it: It) -> bool {
        it.is_running
    }
    fn label(it: It) -> Option<String> {
        it.label
    }
    fn started(it: It) -> SystemTime {
        it.started
    }
    fn tries(it: It) -> u32 {
        it.tries
    }
    fn is_missed(it: &It) -> bool {
        It::is_missed(it)
    }
}

mod lease {
    use super::*;

    type It = redismutex::Lease;

    fn cancellation_token(it: &It) -> CancellationToken {
        It::cancellation_token(it)
    }
    fn is_valid(it: &It) -> bool {
        It::is_valid(it)
    }
    fn loss(it: &It) -> Option<redismutex::Loss> {
        It::loss(it)
    }
    fn lost(it: &It) -> impl Future<Output = ()> + Send + 'static + use<> {
        It::lost(it)
    }
    fn lost_within(it: &It, a: Duration) -> bool {
        It::lost_within(it, a)
    }
    fn remaining(it: &It) -> Duration {
        It::remaining(it)
    }
    fn renewal_fault(it: &It) -> Option<redismutex::Cause> {
        It::renewal_fault(it)
    }
    fn lost_key(it: &It) -> Option<&redismutex::Key> {
        It::lost_key(it)
    }
    fn valid_for(it: &It) -> Duration {
        It::valid_for(it)
    }
    fn fence(it: &It) -> Option<redismutex::Fence> {
        It::fence(it)
    }
    fn ended(it: &It) -> impl Future<Output = ()> + Send + 'static + use<> {
        It::ended(it)
    }
    fn ended_token(it: &It) -> CancellationToken {
        It::ended_token(it)
    }
    fn ended_within(it: &It, a: Duration) -> bool {
        It::ended_within(it, a)
    }
}

mod redis_mutex {
    use super::*;

    type It = redismutex::RedisMutex;

    async fn acquire(it: &It, a: impl AsRef<[u8]>) -> Result<redismutex::Guard, Error> {
        It::acquire(it, a).await
    }
    fn address(it: &It) -> &str {
        It::address(it)
    }
    async fn adopt(
        it: &It,
        a: impl AsRef<[u8]>,
        b: impl AsRef<str>,
    ) -> Result<redismutex::Guard, Error> {
        It::adopt(it, a, b).await
    }
    fn builder(a: impl Into<String>) -> redismutex::Builder {
        It::builder(a)
    }
    async fn connect(a: impl Into<String>) -> Result<It, Error> {
        It::connect(a).await
    }
    async fn holder(it: &It, a: impl AsRef<[u8]>) -> Result<Option<redismutex::Holder>, Error> {
        It::holder(it, a).await
    }
    async fn inspect(it: &It, a: impl AsRef<[u8]>) -> Result<redismutex::Inspection, Error> {
        It::inspect(it, a).await
    }
    async fn inspect_all(
        it: &It,
        a: &[impl AsRef<[u8]>],
    ) -> Result<Vec<Result<redismutex::Inspection, Error>>, Error> {
        It::inspect_all(it, a).await
    }
    async fn once(
        it: &It,
        a: impl AsRef<[u8]>,
        b: impl Into<redismutex::Schedule>,
    ) -> Result<redismutex::Once, Error> {
        It::once(it, a, b).await
    }
    async fn release_by_force(it: &It, a: impl AsRef<[u8]>) -> Result<bool, Error> {
        It::release_by_force(it, a).await
    }
    async fn try_acquire(it: &It, a: impl AsRef<[u8]>) -> Result<Option<redismutex::Guard>, Error> {
        It::try_acquire(it, a).await
    }
    async fn try_with<T, E, W>(it: &It, a: impl AsRef<[u8]>, b: W) -> Result<T, E>
    where
        W: AsyncFnOnce() -> Result<T, E>,
        E: From<Error>,
    {
        It::try_with(it, a, b).await
    }
    fn wait_trouble(it: &It, a: impl AsRef<[u8]>) -> Option<redismutex::Cause> {
        It::wait_trouble(it, a)
    }
    async fn with<T, W>(it: &It, a: impl AsRef<[u8]>, b: W) -> Result<T, Error>
    where
        W: AsyncFnOnce() -> T,
    {
        It::with(it, a, b).await
    }
    fn with_block_time(it: It, a: Duration) -> It {
        It::with_block_time(it, a)
    }
    fn with_delay(it: It, a: Duration) -> It {
        It::with_delay(it, a)
    }
    fn with_expiry(it: It, a: impl Into<Option<Duration>>) -> It {
        It::with_expiry(it, a)
    }
    fn with_label(it: It, a: impl Into<String>) -> It {
        It::with_label(it, a)
    }
    fn with_max_hold(it: It, a: impl Into<Option<Duration>>) -> It {
        It::with_max_hold(it, a)
    }
    fn with_renew(it: It, a: bool) -> It {
        It::with_renew(it, a)
    }
    fn with_value(it: It, a: impl Into<String>) -> It {
        It::with_value(it, a)
    }
    fn acquire_all(
        it: &It,
        a: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> impl Future<Output = Result<redismutex::MultiGuard, Error>> + Send {
        It::acquire_all(it, a)
    }
    fn try_acquire_all(
        it: &It,
        a: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> impl Future<Output = Result<Option<redismutex::MultiGuard>, Error>> + Send {
        It::try_acquire_all(it, a)
    }
    fn check_expiry(it: &It, a: Duration) -> Result<(), Error> {
        It::check_expiry(it, a)
    }
    async fn get_or_compute<T: Into<Vec<u8>>>(
        it: &It,
        a: impl AsRef<[u8]>,
        b: Duration,
        c: impl AsyncFnOnce() -> T,
    ) -> Result<Vec<u8>, Error> {
        It::get_or_compute(it, a, b, c).await
    }
    async fn try_get_or_compute<T: Into<Vec<u8>>, E: From<Error>>(
        it: &It,
        a: impl AsRef<[u8]>,
        b: Duration,
        c: impl AsyncFnOnce() -> Result<T, E>,
    ) -> Result<Vec<u8>, E> {
        It::try_get_or_compute(it, a, b, c).await
    }
    fn shared(it: It) -> It {
        It::shared(it)
    }
    fn with_limit(it: It, a: impl Into<Option<u32>>) -> It {
        It::with_limit(it, a)
    }
    fn with_permits(it: It, a: u32) -> It {
        It::with_permits(it, a)
    }
    fn with_shared(it: It, a: bool) -> It {
        It::with_shared(it, a)
    }
    fn with_wait_for_release(it: It, a: bool) -> It {
        It::with_wait_for_release(it, a)
    }
    async fn invalidate(it: &It, a: impl AsRef<[u8]>) -> Result<(), Error> {
        It::invalidate(it, a).await
    }
    async fn try_get_or_compute_with_ttl<T: Into<Vec<u8>>, E: From<Error>>(
        it: &It,
        a: impl AsRef<[u8]>,
        b: impl FnOnce(&[u8]) -> Duration,
        c: impl AsyncFnOnce() -> Result<T, E>,
    ) -> Result<Vec<u8>, E> {
        It::try_get_or_compute_with_ttl(it, a, b, c).await
    }
    fn with_min_hold(it: It, a: Duration) -> It {
        It::with_min_hold(it, a)
    }
    fn with_on_unavailable(it: It, a: redismutex::OnUnavailable) -> It {
        It::with_on_unavailable(it, a)
    }
    async fn flush(it: &It) -> bool {
        It::flush(it).await
    }
    async fn next_holder(
        it: &It,
        a: impl AsRef<[u8]>,
        b: Option<&redismutex::Holder>,
    ) -> Result<Option<redismutex::Holder>, Error> {
        It::next_holder(it, a, b).await
    }
    fn repeat(
        it: &It,
        a: impl AsRef<[u8]>,
        b: impl Into<redismutex::Schedule>,
    ) -> redismutex::Turns {
        It::repeat(it, a, b)
    }
    fn with_prefix(it: It, a: impl AsRef<[u8]>) -> It {
        It::with_prefix(it, a)
    }
    async fn lead<F: Future>(
        it: &It,
        a: impl AsRef<[u8]>,
        b: impl FnOnce(redismutex::Lease) -> F + Clone,
    ) -> Result<F::Output, Error> {
        It::lead(it, a, b).await
    }
    async fn lead_with_retry<T, E: std::fmt::Display, F: Future<Output = Result<T, E>>>(
        it: &It,
        a: impl AsRef<[u8]>,
        b: Duration,
        c: impl FnOnce(redismutex::Lease) -> F + Clone,
    ) -> Result<T, Error> {
        It::lead_with_retry(it, a, b, c).await
    }
}

mod schedule {
    use super::*;

    type It = redismutex::Schedule;

    fn cron(a: &str) -> Result<It, Error> {
        It::cron(a)
    }
    fn every(a: Duration) -> Result<It, Error> {
        It::every(a)
    }
    fn retries(it: It, a: u32) -> It {
        It::retries(it, a)
    }
    fn max_late(it: It, a: Duration) -> Result<It, Error> {
        It::max_late(it, a)
    }
    fn tz(it: It, a: &str) -> Result<It, Error> {
        It::tz(it, a)
    }
    fn retry_delay(it: It, a: Duration) -> It {
        It::retry_delay(it, a)
    }
}

mod turn {
    use super::*;

    type It = redismutex::Turn;

    async fn decline(it: It) -> Result<(), Error> {
        It::decline(it).await
    }
    fn due(it: &It) -> SystemTime {
        It::due(it)
    }
    async fn finish(it: It, a: u8) -> Result<(), Error> {
        It::finish(it, a).await
    }
    fn guard(it: &It) -> &redismutex::Guard {
        It::guard(it)
    }
    fn into_guard(it: It) -> redismutex::Guard {
        It::into_guard(it)
    }
    async fn try_run<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        it: It,
        a: impl FnOnce(redismutex::Lease) -> F,
    ) -> Result<T, E> {
        It::try_run(it, a).await
    }
}

mod waiter {
    use super::*;

    type It = redismutex::Waiter;

    fn label(it: It) -> Option<String> {
        it.label
    }
    fn polls(it: It) -> bool {
        it.polls
    }
    fn since(it: It) -> SystemTime {
        it.since
    }
    fn value(it: It) -> String {
        it.value
    }
}

mod blocking_multi_guard {
    use super::*;

    type It = redismutex::blocking::MultiGuard;

    fn cancellation_token(it: &It) -> CancellationToken {
        It::cancellation_token(it)
    }
    fn extend(it: &mut It, a: Duration) -> Result<(), Error> {
        It::extend(it, a)
    }
    fn fence(it: &It, a: impl AsRef<[u8]>) -> Option<redismutex::Fence> {
        It::fence(it, a)
    }
    fn guards(it: &It) -> &[redismutex::blocking::Guard] {
        It::guards(it)
    }
    fn into_guards(it: It) -> Vec<redismutex::blocking::Guard> {
        It::into_guards(it)
    }
    fn is_valid(it: &It) -> bool {
        It::is_valid(it)
    }
    fn leak(it: It) {
        It::leak(it);
    }
    fn lease(it: &It) -> redismutex::Lease {
        It::lease(it)
    }
    fn lost(it: &It) {
        It::lost(it);
    }
    fn lost_within(it: &It, a: Duration) -> bool {
        It::lost_within(it, a)
    }
    fn release(it: It) -> Result<(), Error> {
        It::release(it)
    }
    fn remaining(it: &It) -> Duration {
        It::remaining(it)
    }
}

mod multi_guard {
    use super::*;

    type It = redismutex::MultiGuard;

    fn cancellation_token(it: &It) -> CancellationToken {
        It::cancellation_token(it)
    }
    async fn extend(it: &mut It, a: Duration) -> Result<(), Error> {
        It::extend(it, a).await
    }
    fn fence(it: &It, a: impl AsRef<[u8]>) -> Option<redismutex::Fence> {
        It::fence(it, a)
    }
    fn guards(it: &It) -> &[redismutex::Guard] {
        It::guards(it)
    }
    fn into_guards(it: It) -> Vec<redismutex::Guard> {
        It::into_guards(it)
    }
    fn is_valid(it: &It) -> bool {
        It::is_valid(it)
    }
    fn leak(it: It) {
        It::leak(it);
    }
    fn lease(it: &It) -> redismutex::Lease {
        It::lease(it)
    }
    fn lost(it: &It) -> impl Future<Output = ()> + Send + 'static + use<> {
        It::lost(it)
    }
    async fn release(it: It) -> Result<(), Error> {
        It::release(it).await
    }
    fn remaining(it: &It) -> Duration {
        It::remaining(it)
    }
    async fn run<F: Future>(
        it: It,
        a: impl FnOnce(redismutex::Lease) -> F,
    ) -> Result<F::Output, Error> {
        It::run(it, a).await
    }
    async fn try_run<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        it: It,
        a: impl FnOnce(redismutex::Lease) -> F,
    ) -> Result<T, E> {
        It::try_run(it, a).await
    }
}

mod downgrade_error {
    use super::*;

    type It = redismutex::DowngradeError;

    fn error(it: &It) -> &Error {
        It::error(it)
    }
    fn into_guard(it: It) -> Result<redismutex::Guard, Error> {
        It::into_guard(it)
    }
    fn into_parts(it: It) -> (Error, Option<redismutex::Guard>) {
        It::into_parts(it)
    }
    fn into_error(it: It) -> Error {
        it.into()
    }
}

mod shares {
    type It = redismutex::Shares;

    fn count(it: It) -> u64 {
        it.count
    }
    fn holders(it: It) -> Vec<redismutex::Holder> {
        it.holders
    }
    fn limit(it: It) -> Option<u32> {
        it.limit
    }
    fn permits(it: It) -> u64 {
        it.permits
    }
}

mod turns {
    use super::*;
    use redismutex::{Turn, Turns, blocking};

    fn next(it: &mut Turns) -> impl Future<Output = Result<Turn, Error>> + Send {
        Turns::next(it)
    }
    fn iterator(it: blocking::Turns) -> impl Iterator<Item = Result<blocking::Turn, Error>> {
        it
    }
}

mod test_server {
    type It = redismutex::TestServer;

    fn start() -> std::io::Result<It> {
        It::start()
    }
    fn url(it: &It) -> &str {
        It::url(it)
    }
}

mod enums {
    use super::*;
    use redismutex::{AfterFailover, AfterRestart, Cause, Key, LastRun, Loss, Once, Turn, Value};

    fn error(it: Error) {
        match it {
            Error::BlockTimeExceeded { key, waited, .. } => is::<(Key, Duration)>((key, waited)),
            Error::Config { key, message, .. } => is::<(Option<Key>, String)>((key, message)),
            Error::Denied { key, cause, .. } | Error::Unavailable { key, cause, .. } => {
                is::<(Option<Key>, Cause)>((key, cause));
            }
            Error::Lost { key, loss, .. } => is::<(Key, Loss)>((key, loss)),
            _ => is([Error::Forked, Error::Interrupted]),
        }
    }
    fn source(it: Error) {
        if let Error::Unavailable { source, .. } = it {
            is::<Cause>(source);
        }
    }
    fn after_failover() -> [AfterFailover; 2] {
        [AfterFailover::Pause, AfterFailover::GrantAtOnce]
    }
    fn loss() -> [Loss; 3] {
        [Loss::Expired(Some(String::new())), Loss::MaxHold, Loss::TakenAway]
    }
    fn block_time_exceeded(it: Error) {
        if let Error::BlockTimeExceeded { holder, held_for, waiting, is_computing, .. } = it {
            is::<(Option<String>, Option<Duration>)>((holder, held_for));
            is::<(Option<u64>, bool)>((waiting, is_computing));
        }
    }
    fn after_failover_alias() -> AfterFailover {
        AfterFailover::Settle
    }
    fn on_unavailable() -> [redismutex::OnUnavailable; 2] {
        [redismutex::OnUnavailable::Fail, redismutex::OnUnavailable::Compute]
    }

    // These enums are exhaustive, so a new variant breaks a user's `match`.
    fn once(it: Once) {
        match it {
            Once::Run(turn) => is::<Turn>(turn),
            Once::Done { last, next, .. } => is::<(LastRun, SystemTime)>((last, next)),
        }
    }
    fn after_restart(it: AfterRestart) {
        match it {
            AfterRestart::Settle | AfterRestart::GrantAtOnce => {}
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

mod values {
    use super::*;
    use redismutex::clock::Instant;
    use redismutex::{Fence, Key, Schedule, Value};

    fn fence(it: Fence) -> [u64; 3] {
        [it.0, it.into(), Fence(1).0]
    }
    fn key(it: &Key) -> (Key, &[u8], bool, bool) {
        (Key::new(it.as_ref()), it.as_bytes(), *it == "a", *it == *"a")
    }
    fn instant(it: Instant) -> (u64, Duration, Instant) {
        (it.0, it.until(Instant::NEVER), it.earlier(Duration::ZERO) + Duration::ZERO)
    }
    fn value(it: &Value) {
        is::<(Option<i64>, Option<u64>)>((it.int(), it.count()));
        is::<(Option<&[Value]>, Option<&[u8]>)>((it.list(), it.bytes()));
    }
    fn schedule(period: Duration) -> Result<(), Error> {
        Schedule::from(period).due_at(0).map(drop)
    }
    fn max_result_bytes() -> usize {
        redismutex::MAX_RESULT_BYTES
    }
    fn waiting(it: redismutex::Waiting) -> redismutex::Waiter {
        it
    }
    fn fence_with_serde(it: Fence) -> impl serde::Serialize + serde::de::DeserializeOwned {
        it
    }
    fn fence_as_i64(it: Fence) -> Result<i64, std::num::TryFromIntError> {
        it.try_into()
    }
    fn fence_from_text(text: &str) -> Result<Fence, std::num::ParseIntError> {
        text.parse()
    }
}

mod traits {
    use redismutex::clock::Instant;
    use redismutex::*;
    use std::fmt::{Debug, Display};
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
    fn descriptor<T: std::os::fd::AsFd>() {}

    fn all() {
        debug::<(RedisMutex, Builder, Guard, Turn, Once, Lease, Schedule, Cause)>();
        debug::<(blocking::RedisMutex, blocking::Builder, blocking::Guard, blocking::Turn)>();
        clone::<(RedisMutex, Builder, Lease, Schedule, Cause, event_loop::Connection)>();
        clone::<(blocking::RedisMutex, blocking::Builder, blocking::Server)>();
        equal::<(Loss, Holder, Waiter, Inspection, LastRun, Value, AfterRestart)>();
        ordered::<(Key, Fence, Instant)>();
        copy::<(Fence, Instant, AfterRestart)>();
        default::<(Instant, AfterRestart)>();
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
        descriptor::<event_loop::Connection>();
    }
}

mod attribute {
    use super::*;
    use redismutex as renamed;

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

mod tower {
    use super::*;
    use axum::Router;
    use axum::extract::{Path, Request};
    use redismutex::{Guard, RedisMutex};
    use redismutex_tower::{LockKey, Locked, MutexLayer, MutexService};

    struct Account;

    impl LockKey for Account {
        type Parts = Path<String>;

        fn key(parts: &Self::Parts) -> String {
            parts.0.clone()
        }
    }

    async fn handler(Locked { guard, parts }: Locked<Account>) {
        is::<(Guard, Path<String>)>((guard, parts));
    }

    fn router(mutex: RedisMutex) -> Router {
        let layer = MutexLayer::new(mutex.clone(), |_: &Request| None::<String>);
        let layer = layer.wait(Duration::ZERO).retry_after(Duration::ZERO);
        Router::new().route("/{id}", axum::routing::get(handler)).layer(layer).with_state(mutex)
    }
    fn layer<K: Clone>(it: MutexLayer<K>) -> impl Clone + std::fmt::Debug {
        it
    }
    fn service(it: MutexService<(), ()>) -> impl Clone + std::fmt::Debug {
        it
    }
    fn busy_status<K>(it: MutexLayer<K>, a: axum::http::StatusCode) -> MutexLayer<K> {
        it.busy_status(a)
    }
    fn configure<K: LockKey>(a: RedisMutex) -> RedisMutex {
        K::configure(a)
    }
    fn of<K: LockKey, S>(a: S) -> MutexLayer<redismutex_tower::ExtractedKey<K, S>>
    where
        RedisMutex: axum::extract::FromRef<S>,
        K::Parts: axum::extract::FromRequestParts<S>,
    {
        MutexLayer::of::<K, S>(a)
    }
    fn route_layer(router: Router, mutex: RedisMutex) -> Router {
        router.route_layer(MutexLayer::of::<Account, _>(mutex))
    }
    fn extracted_key<K, S: Clone>(
        it: redismutex_tower::ExtractedKey<K, S>,
    ) -> impl Clone + std::fmt::Debug {
        it
    }
}

mod tower_service {
    use redismutex_tower::MutexService;

    // The type has no bounds on its parameters.
    fn service<S, K>(_: MutexService<S, K>) {}
}

mod address {
    type It = redismutex::Address;

    fn single(a: impl AsRef<str>) -> It {
        It::single(a)
    }
    fn sentinel(a: impl IntoIterator<Item = impl AsRef<str>>, b: impl Into<String>) -> It {
        It::sentinel(a, b)
    }
    fn cluster(a: impl IntoIterator<Item = impl AsRef<str>>) -> It {
        It::cluster(a)
    }
    fn unix(a: impl Into<std::path::PathBuf>) -> It {
        It::unix(a)
    }
    fn fields(it: It, a: u16, b: u32, c: bool) -> It {
        it.port(a).database(b).tls(c).sentinel_tls(c)
    }
    fn login<'a>(it: It, a: impl Into<Option<&'a str>>, b: impl Into<Option<&'a str>>) -> It {
        It::login(it, a, b)
    }
    fn sentinel_login<'a>(
        it: It,
        a: impl Into<Option<&'a str>>,
        b: impl Into<Option<&'a str>>,
    ) -> It {
        It::sentinel_login(it, a, b)
    }
    fn builders(it: &It) -> (redismutex::Builder, redismutex::blocking::Builder) {
        (redismutex::RedisMutex::builder_for(it), redismutex::blocking::RedisMutex::builder_for(it))
    }
    fn traits(it: It) -> impl Clone + std::fmt::Debug + Send + Sync {
        it
    }
}

mod by_token {
    use super::*;
    use redismutex::{RedisMutex, blocking};

    async fn extend(
        it: &RedisMutex,
        a: impl AsRef<[u8]>,
        b: impl AsRef<str>,
        c: Duration,
    ) -> Result<(), Error> {
        it.extend_by_token(a, b, c).await
    }
    async fn release(
        it: &RedisMutex,
        a: impl AsRef<[u8]>,
        b: impl AsRef<str>,
    ) -> Result<(), Error> {
        it.release_by_token(a, b).await
    }
    fn blocking_extend(
        it: &blocking::RedisMutex,
        a: impl AsRef<[u8]>,
        b: impl AsRef<str>,
        c: Duration,
    ) -> Result<(), Error> {
        it.extend_by_token(a, b, c)
    }
    fn blocking_release(
        it: &blocking::RedisMutex,
        a: impl AsRef<[u8]>,
        b: impl AsRef<str>,
    ) -> Result<(), Error> {
        it.release_by_token(a, b)
    }
}

mod tower_on_unavailable {
    use redismutex_tower::{MutexLayer, OnUnavailable};

    fn on_unavailable<K>(it: MutexLayer<K>, a: OnUnavailable) -> MutexLayer<K> {
        it.on_unavailable(a)
    }
    fn values() -> [impl Copy + std::fmt::Debug + Default + Eq; 2] {
        [OnUnavailable::Refuse, OnUnavailable::Run]
    }
}

mod always_pause {
    use redismutex::{Builder, blocking};

    fn builders(a: Builder, b: blocking::Builder) -> (Builder, blocking::Builder) {
        (Builder::always_pause(a), blocking::Builder::always_pause(b))
    }
}

mod refund {
    use redismutex::{Guard, MultiGuard, blocking};

    const _: fn(&Guard) = Guard::refund;
    const _: fn(&MultiGuard) = MultiGuard::refund;
    const _: fn(&blocking::Guard) = blocking::Guard::refund;
    const _: fn(&blocking::MultiGuard) = blocking::MultiGuard::refund;
}

#[allow(unused_imports, reason = "resolving the names is the check")]
mod root_names {
    use redismutex::{AfterRestart, Cause, Key, LastRun, Loss, Once, Turn, Value};
}

fn is<T>(_: T) {}
