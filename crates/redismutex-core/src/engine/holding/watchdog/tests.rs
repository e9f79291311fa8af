use super::*;
use crate::engine::connection::Connection as _;
use crate::engine::inbox::Inbox;
use crate::engine::test_env::TestEnv;
use crate::engine::transport::route::Route;
use crate::machine::LeaseState;
use crate::protocol::LockKeys;
use std::sync::mpsc;
use std::task::Waker;

/// The reasons for the loss of `count` leases of `expiry` at a server that never answers. The
/// watchdog runs when their renewals are due, and then no more.
fn losses_behind_backlog(count: usize, expiry: Duration) -> Vec<String> {
    let (env, inbox) = (TestEnv::default(), Arc::<Inbox>::default());
    let route = Route::server(env.clone(), inbox.clone());
    let servers = Servers::new(env.clone(), inbox.clone(), || "process".into(), vec![route]);
    let keys = Arc::new(LockKeys::of(b"key").unwrap());
    let end = Instant(0) + expiry;
    let new_lease = |number: usize| {
        let state = LeaseState::new(end, expiry, None);
        let token = number.to_string().into();
        let lease = Arc::new(Lease::new(keys.clone(), token, "".into(), None, state));
        inbox.background.schedule(Job::Renew(lease.clone()), Instant(0));
        lease
    };
    let leases: Vec<_> = (0..count).map(new_lease).collect();
    let mut watchdog = Watchdog::new(Arc::new(servers));
    let mut cx = Context::from_waker(Waker::noop());
    assert!(Pin::new(&mut watchdog).poll(&mut cx).is_pending());
    leases.iter().map(|lease| lease.loss_at(end).unwrap().to_string()).collect()
}

#[test]
fn loss_blames_the_server_if_the_renewal_could_not_time_out_or_be_sent() {
    let blames_server = |loss: &String| loss.contains("the server did not answer");
    assert!(losses_behind_backlog(1, Duration::from_millis(300)).iter().all(blames_server));
    let losses = losses_behind_backlog(MAX_IN_FLIGHT + 1, Duration::from_secs(7));
    assert!(blames_server(&losses[MAX_IN_FLIGHT]), "{}", losses[MAX_IN_FLIGHT]);
    // This renewal would have timed out, had the process not stalled.
    assert!(losses[0].contains("this process was stalled"), "{}", losses[0]);
}

/// A second timeout on the same connection would leave a short lease no time to reconnect.
#[test]
fn first_timeout_closes_a_silent_connection_although_the_renewal_was_written_a_moment_late() {
    let (env, inbox) = (TestEnv::default(), Arc::<Inbox>::default());
    let route = Route::server(env.clone(), inbox.clone());
    let servers = Servers::new(env.clone(), inbox.clone(), || "process".into(), vec![route]);
    let keys = Arc::new(LockKeys::of(b"key").unwrap());
    let expiry = Duration::from_secs(3);
    let due = Instant(0) + Duration::from_secs(5);
    let state = LeaseState::new(due + expiry, expiry, None);
    let lease = Arc::new(Lease::new(keys, "token".into(), "".into(), None, state));
    inbox.background.schedule(Job::Renew(lease), due);
    let mut watchdog = Watchdog::new(Arc::new(servers));
    let mut cx = Context::from_waker(Waker::noop());

    env.set_time(due);
    watchdog.start_due_jobs(due);
    env.set_time(due + Duration::from_millis(20));
    watchdog.poll_in_flight(due, &mut cx);
    let silent = env.last_connection();

    env.set_time(due + watchdog.in_flight[0].timeout);
    assert!(watchdog.poll_in_flight(env.now(), &mut cx));
    assert!(silent.is_closed());
}

/// The thread that polls the watchdog may be the one that reads the replies.
#[test]
#[expect(clippy::disallowed_methods, reason = "a watchdog that spins must not hang the test")]
fn watchdog_with_more_due_than_may_be_in_flight_waits_for_replies() {
    let (done, is_done) = mpsc::channel();
    std::thread::spawn(move || {
        let (env, inbox) = (TestEnv::default(), Arc::default());
        let route = Route::server(env.clone(), Arc::clone(&inbox));
        let servers = Servers::new(env, Arc::clone(&inbox), || "process".into(), vec![route]);
        let keys = Arc::new(LockKeys::of(b"key").unwrap());
        for number in 0..=MAX_IN_FLIGHT {
            let token = number.to_string().into();
            let pending = PendingRelease::new(keys.clone(), token, Instant::NEVER);
            inbox.background.schedule_release(pending, Instant(0));
        }
        let mut watchdog = Watchdog::new(Arc::new(servers));
        let mut cx = Context::from_waker(Waker::noop());
        let _ = done.send(Pin::new(&mut watchdog).poll(&mut cx).is_pending());
    });
    assert_eq!(is_done.recv_timeout(Duration::from_secs(20)), Ok(true));
}
