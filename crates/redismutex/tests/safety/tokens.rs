//! The connections of a mutex share a fetch of their token, and its time is not the server's.

use crate::support::{acquire_requests, await_renewal, ms};
use redismutex::Error;
use redismutex::blocking::{Builder, RedisMutex};
use redismutex::unstable::{self, LoginSource, allows_running};
use redismutex_testkit::proxy::{Action, Rule};
use redismutex_testkit::{PATIENCE, Proxy, Server, eventually};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

fn optional(mutex: redismutex::blocking::RedisMutex) -> redismutex::blocking::RedisMutex {
    unstable::change_settings(mutex, redismutex_core::Settings::make_optional)
}

/// Gives `builder` the passwords of `ask`, which is told the number of the call.
fn asking(
    builder: Builder,
    ask: impl Fn(usize) -> Result<&'static str, String> + Send + Sync + 'static,
) -> (Builder, impl Fn() -> usize) {
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = calls.clone();
    let builder = builder.credentials(move || {
        let password = ask(counted.fetch_add(1, Ordering::SeqCst))?;
        Ok((Some("app".into()), Some(password.into())))
    });
    (builder, move || calls.load(Ordering::SeqCst))
}

fn server_with(password: &str) -> Server {
    let server = Server::start();
    server.admin().acl_setuser("app", &["on", &format!(">{password}"), "~*", "&*", "+@all"]);
    server
}

fn quorum(servers: &[Server]) -> Builder {
    let first = RedisMutex::builder(servers[0].url());
    servers[1..].iter().fold(first, |builder, server| builder.node(server.url()))
}

fn slow(_: usize) -> Result<&'static str, String> {
    thread::sleep(ms(1500));
    Ok("token")
}

#[test]
fn password_file_is_read_for_each_connection() {
    let servers = ["token"; 3].map(server_with);
    let (builder, calls) = asking(quorum(&servers), |_| Ok("token"));
    let _mutex = unstable::with_login_source(builder, LoginSource::File).connect().unwrap();
    eventually(|| calls() >= 3);
}

#[test]
fn refused_shared_login_is_fetched_again() {
    let server = server_with("old");
    let ask = |call| Ok(if call == 0 { "old" } else { "new" });
    let (builder, _) = asking(RedisMutex::builder(server.url()), ask);
    let mutex = builder.connect().unwrap();
    server.admin().acl_setuser("app", &["resetpass", ">new"]);
    server.admin().kill_clients();
    mutex.with_block_time(ms(0)).acquire("k").unwrap().release().unwrap();
}

#[test]
fn single_failure_of_the_source_fails_no_call() {
    let server = server_with("token");
    let ask = |call| if call == 0 { Err("sealed".into()) } else { Ok("token") };
    let (builder, _) = asking(RedisMutex::builder(server.url()), ask);
    builder.block_time(ms(0)).build().unwrap().acquire("k").unwrap().release().unwrap();
}

#[test]
fn failing_source_is_an_error_for_optional_work() {
    let server = server_with("token");
    let (builder, _) = asking(RedisMutex::builder(server.url()), |_| Err("sealed".into()));
    let error = optional(builder.build().unwrap()).acquire("k").unwrap_err();
    assert!(!allows_running(&error) && error.to_string().contains("sealed"), "{error}");
}

#[test]
fn refused_login_names_its_source() {
    let server = server_with("token");
    for (source, words) in [
        (LoginSource::Callback, "provider"),
        (LoginSource::File, "--password-file"),
        (LoginSource::Command { took_ahead: ms(0) }, "--password-command"),
    ] {
        let (builder, calls) = asking(RedisMutex::builder(server.url()), |_| Ok("s3cret"));
        let error = unstable::with_login_source(builder, source).connect().unwrap_err().to_string();
        assert!(error.contains("WRONGPASS") && error.contains(words), "{error}");
        assert!(!error.contains("PASSWORD@") && !error.contains("s3cret"), "{error}");
        assert_eq!(calls(), 1, "the login was not shared");
    }
}

#[test]
fn url_points_to_a_client_with_a_provider() {
    let server = server_with("token");
    let refused = server.url().replace("://", "://app:s3cret@");
    for url in [refused, format!("{}?credential_provider=s3cret", server.bare_url())] {
        let error = RedisMutex::builder(url).connect().unwrap_err().to_string();
        assert!(error.contains("client with a credential_provider"), "{error}");
        assert!(!error.contains("s3cret"), "{error}");
    }
}

mod timed {
    use super::*;

    /// Waits until a mutex no longer reuses its last login.
    fn outlast_reuse() {
        thread::sleep(ms(1100));
    }

    #[test]
    fn slow_source_that_replaces_its_token_costs_no_lease() {
        let server = server_with("first");
        let admin = Mutex::new(server.admin());
        let calls = AtomicUsize::new(0);
        let builder = RedisMutex::builder(server.bare_url()).credentials(move || {
            let token = format!("token-{}", calls.fetch_add(1, Ordering::SeqCst));
            admin.lock().unwrap().acl_setuser("app", &["resetpass", &format!(">{token}")]);
            thread::sleep(ms(1500));
            Ok((Some("app".into()), Some(token)))
        });
        let guard = builder.expiry(ms(7000)).connect().unwrap().acquire("k").unwrap();
        outlast_reuse();
        server.admin().cmd(&["CLIENT", "KILL", "USER", "app"]);
        await_renewal(|| guard.remaining());
        guard.release().unwrap();
    }

    #[test]
    fn holder_that_has_reconnected_needs_no_second_token() {
        let server = server_with("token");
        let is_sealed = Arc::new(AtomicBool::new(false));
        let asked = is_sealed.clone();
        let ask = move |_| match asked.load(Ordering::SeqCst) {
            true => Err("sealed".into()),
            false => Ok("token"),
        };
        let (builder, _) = asking(RedisMutex::builder(server.url()), ask);
        let mut guard = builder.expiry(ms(3000)).connect().unwrap().acquire("k").unwrap();
        server.admin().cmd(&["CLIENT", "KILL", "USER", "app"]);
        await_renewal(|| guard.remaining());
        is_sealed.store(true, Ordering::SeqCst);
        outlast_reuse();
        guard.extend(ms(3000)).unwrap();
        guard.release().unwrap();
    }

    #[test]
    fn loss_after_an_expired_token_names_the_refusal() {
        let lose = |voters: usize, expiry: u64| {
            let servers: Vec<_> = (0..voters).map(|_| server_with("token")).collect();
            let (builder, _) = asking(quorum(&servers), |_| Ok("token"));
            let guard = builder.expiry(ms(expiry)).connect().unwrap().acquire("k").unwrap();
            for server in &servers {
                server.admin().acl_setuser("app", &["resetpass", ">next"]);
                server.admin().cmd(&["CLIENT", "KILL", "USER", "app"]);
            }
            eventually(|| !guard.is_valid());
            let loss = guard.lease().describe_loss().unwrap();
            assert!(loss.contains("WRONGPASS"), "{loss}");
        };
        thread::scope(|scope| {
            for (voters, expiry) in [(1, 2000), (1, 2300), (1, 2600), (3, 2000), (3, 2500)] {
                scope.spawn(move || lose(voters, expiry));
            }
        });
    }

    #[test]
    fn lock_of_a_lost_reply_is_released_soon_after_the_login_works_again() {
        let server = server_with("token");
        let proxy = Proxy::start(server.address());
        let (builder, _) = asking(RedisMutex::builder(proxy.url()), |_| Ok("token"));
        let mutex = builder.expiry(ms(60_000)).block_time(ms(0)).connect().unwrap();
        mutex.acquire("warm").unwrap().release().unwrap();
        let admin = server.admin();
        admin.acl_setuser("app", &["resetpass", ">next"]);
        proxy.rule(Rule::when(acquire_requests()).first(1).then(Action::CloseAfterForward));
        mutex.acquire("k").unwrap_err();
        thread::sleep(ms(5500));
        let holder = RedisMutex::builder(server.url()).block_time(ms(0)).connect().unwrap();
        holder.acquire("k").unwrap_err();
        admin.acl_setuser("app", &[">token"]);
        holder.with_block_time(ms(2500)).acquire("k").unwrap().release().unwrap();
    }

    #[test]
    fn connections_share_a_fetch_only_within_one_built_mutex() {
        let servers = ["token"; 3].map(server_with);
        let (builder, calls) = asking(quorum(&servers), |_| {
            thread::sleep(ms(200));
            Ok("token")
        });
        let _first = builder.clone().connect().unwrap();
        assert_eq!(calls(), 1);
        let _second = builder.connect().unwrap();
        assert_eq!(calls(), 2);
    }

    #[test]
    fn slow_token_lets_no_optional_work_run_beside_a_holder() {
        let server = server_with("token");
        let holder = RedisMutex::builder(server.url()).connect().unwrap();
        let _held = holder.acquire("k").unwrap();
        let (builder, _) = asking(RedisMutex::builder(server.url()), slow);
        let mutex = optional(builder.block_time(ms(0)).build().unwrap());
        let error = mutex.acquire("k").unwrap_err();
        assert!(matches!(error, Error::BlockTimeExceeded { .. }), "{error:?}");
    }

    #[test]
    fn cancelled_calls_do_not_take_a_slow_token_for_an_outage() {
        let server = server_with("token");
        let builder = redismutex::RedisMutex::builder(server.url()).credentials(|| {
            thread::sleep(ms(2500));
            Ok((None, None))
        });
        let mutex = unstable::OptionalMutex::new(builder.build().unwrap());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let outcome = loop {
                if let Ok(outcome) = tokio::time::timeout(ms(300), mutex.acquire(b"k")).await {
                    break outcome;
                }
            };
            assert!(outcome.unwrap().is_some(), "the work ran without its lock");
        });
    }

    #[test]
    fn hung_source_lets_optional_work_run_after_its_limit_and_its_late_answer_counts() {
        let server = server_with("token");
        let vault = Arc::new(Mutex::new(()));
        let asked = vault.clone();
        let sealed = vault.lock().unwrap();
        let (builder, calls) = asking(RedisMutex::builder(server.bare_url()), move |call| {
            match call {
                0 => drop(asked.lock()),
                _ => thread::sleep(PATIENCE * 2),
            }
            Ok("token")
        });
        let mutex = builder.block_time(PATIENCE).build().unwrap();
        let begun = std::time::Instant::now();
        let error = optional(mutex.clone()).acquire("k").unwrap_err();
        assert!(begun.elapsed() >= ms(5000) && allows_running(&error), "{error}");
        assert!(error.to_string().contains("reply_timeout"), "{error}");
        let Error::Unavailable { cause, .. } = &error else { panic!("{error:?}") };
        assert!(!cause.fault().may_be_outage());

        let waiter = thread::spawn(move || mutex.acquire("k").unwrap().release());
        eventually(|| calls() > 1);
        drop(sealed);
        waiter.join().unwrap().unwrap();
    }
}
