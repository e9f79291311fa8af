//! Each method puts the prefix before its key exactly once.

use super::connect;
use redismutex::{Error, Once};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server};
use std::time::Duration;

/// So long that no test sees two periods.
const AGE: Duration = Duration::from_secs(9 * 365 * 24 * 3600);

/// Calls each method that takes a key. `$wait` is `.await`, or nothing for the blocking API.
macro_rules! check_each_method {
    ($server:ident, $api:ty, $compute:expr, $($wait:tt)*) => {
        let builder = <$api>::builder($server.url()).expiry(LONG_LEASE);
        let shop = builder.block_time(PATIENCE).prefix("shop:").label("me").build().unwrap();
        let plain = shop.clone().with_prefix("");

        let guard = shop.acquire("a")$($wait)*.unwrap();
        assert_eq!(guard.key().as_bytes(), b"shop:a");
        assert!(plain.holder(guard.key())$($wait)*.unwrap().is_some());
        assert!(shop.holder("a")$($wait)*.unwrap().is_some());
        assert!(shop.try_acquire("a")$($wait)*.unwrap().is_none());
        assert!(shop.try_acquire_all(["a", "b"])$($wait)*.unwrap().is_none());
        let seen = shop.inspect_all(&["a"])$($wait)*.unwrap();
        assert!(seen[0].as_ref().unwrap().holder.is_some());
        let busy = shop.clone().with_block_time(Duration::ZERO).acquire("a")$($wait)*;
        let Err(Error::BlockTimeExceeded { key, holder, .. }) = busy else { panic!("{busy:?}") };
        assert_eq!((key.as_bytes(), holder.as_deref()), (&b"shop:a"[..], Some("me")));
        let adopted = shop.adopt("a", guard.into_value())$($wait)*.unwrap();
        let adopted = shop.adopt(adopted.key().clone(), adopted.into_value())$($wait)*.unwrap();
        assert_eq!(adopted.key().as_bytes(), b"shop:a");
        assert!(shop.release_by_force("a")$($wait)*.unwrap());

        let both = shop.acquire_all(["c", "d"])$($wait)*.unwrap();
        assert_eq!(both.fence("d").unwrap(), both.guards()[1].fence().unwrap());
        assert!($server.admin().exists("shop:c") && $server.admin().exists("shop:d"));

        let Ok(Once::Run(turn)) = shop.once("e", AGE)$($wait)* else { panic!("no run") };
        assert!($server.admin().exists("shop:e"));
        turn.finish(0)$($wait)*.unwrap();
        assert!(matches!(plain.once("shop:e", AGE)$($wait)*, Ok(Once::Done { .. })));

        let leader = shop.next_holder("c", None)$($wait)*.unwrap();
        assert_eq!(leader.unwrap().fence, both.fence("c"));

        let compute = $compute;
        shop.get_or_compute("f", AGE, compute("old"))$($wait)*.unwrap();
        assert_eq!(plain.get_or_compute("shop:f", AGE, compute("new"))$($wait)*.unwrap(), b"old");
        shop.invalidate("f")$($wait)*.unwrap();
        assert_eq!(plain.get_or_compute("shop:f", AGE, compute("new"))$($wait)*.unwrap(), b"new");

        assert_eq!($server.admin().keys_matching("*shop:shop:*"), [""; 0]);
    };
}

#[test]
fn blocking_methods_apply_the_prefix_once() {
    let server = Server::start();
    let compute = |text: &'static str| move || text;
    check_each_method!(server, redismutex::blocking::RedisMutex, compute,);
}

#[tokio::test]
async fn async_methods_apply_the_prefix_once() {
    let server = Server::start();
    let compute = |text: &'static str| async move || text;
    check_each_method!(server, redismutex::RedisMutex, compute, .await);
}

#[test]
fn empty_key_is_refused_despite_a_prefix() {
    let server = Server::start();
    let refused = connect(&server.url()).with_prefix("shop:").acquire("");
    assert!(matches!(refused, Err(Error::Config { .. })), "{refused:?}");
}

#[test]
fn adopt_takes_the_key_of_a_guard_and_keeps_the_chosen_token() {
    let server = Server::start();
    let shop = connect(&server.url()).with_prefix("shop:");
    // The caller's own key may begin with the prefix too. The owner token tells the two apart.
    for guard in ["report", "shop:report"].map(|key| shop.acquire(key).unwrap()) {
        let (key, value) = (guard.key().clone(), guard.into_value());
        let worker = shop.clone().with_value("mine");
        let adopted = worker.adopt("shop:report", &value).unwrap();
        assert_eq!((adopted.key(), adopted.value()), (&key, "mine"));
        assert_ne!(worker.acquire("next").unwrap().value(), "mine");
        let again = shop.adopt("shop:report", &value);
        let Err(Error::Lost { key, .. }) = again else { panic!("{again:?}") };
        assert_eq!(key.as_bytes(), b"shop:report");
    }
    let outside = shop.clone().with_prefix("").acquire("other").unwrap();
    assert!(matches!(shop.adopt("other", outside.value()), Err(Error::Lost { .. })));
}

#[test]
fn calls_by_token_take_the_key_of_a_guard() {
    let server = Server::start();
    let shop = connect(&server.url()).with_prefix("shop:");
    for name in ["report", "shop:report"] {
        let guard = shop.acquire(name).unwrap();
        let key = guard.key().clone();
        let token = guard.into_value();
        shop.extend_by_token(name, &token, LONG_LEASE).unwrap();
        shop.extend_by_token(&key, &token, LONG_LEASE).unwrap();
        shop.release_by_token(&key, &token).unwrap();
        assert!(shop.holder(name).unwrap().is_none());
        assert!(matches!(shop.release_by_token(&key, &token), Err(Error::Lost { .. })));
    }
}

#[test]
fn chosen_token_never_reaches_another_of_its_locks() {
    let server = Server::start();
    let shop = connect(&server.url()).with_prefix("shop:");
    let _held = shop.clone().with_value("mine").acquire("report").unwrap();
    assert!(matches!(shop.release_by_token("shop:report", "mine"), Err(Error::Lost { .. })));
    assert!(shop.holder("report").unwrap().is_some());
}
