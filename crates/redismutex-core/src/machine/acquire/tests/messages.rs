//! What a waiter makes of the messages that reach it.

use super::*;

#[test]
fn push_is_a_grant_without_another_request() {
    let mut acquisition = queued();
    let read = START + ms(500);
    tell(&mut acquisition, read, read, &push(1_000_000 + 500_000));
    match acquisition.step(read) {
        Step::Granted(GrantedLease { deadline, fence: Some(Fence(9)), .. }) => {
            assert!(deadline > read && deadline < read + ms(7000));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn push_read_after_its_lease_is_a_hint() {
    let mut acquisition = queued();
    let read = START + ms(8000);
    tell(&mut acquisition, read, read, &push(1_000_000 + 500_000));
    assert!(asks(acquisition.step(read)).is_some());
}

#[test]
fn push_granted_before_busy_reply_is_a_hint() {
    // Both were stuck on the way; the lease of the grant ended, and another has the lock.
    let mut acquisition = queued();
    let asked = START + ms(900);
    answer(&mut acquisition, asked, asked + ms(600), busy_at(7000, 0, false));
    let granted_us = 1_000_000 - 1;
    tell(&mut acquisition, asked + ms(500), asked + ms(600), &push(granted_us));
    assert!(asks(acquisition.step(asked + ms(600))).is_some());
}

#[test]
fn hint_is_no_grant_whatever_time_it_names() {
    for granted_us in [0, 1_000_000, 2_000_000] {
        let mut acquisition = queued();
        let hint = Push { fence: Fence(0), ..push(granted_us) };
        tell(&mut acquisition, START, START, &hint);
        assert!(matches!(acquisition.step(START), Step::Wait(_)));
    }
}

#[test]
fn push_for_another_token_or_lock_is_ignored() {
    for wrong in [
        Push { token: "other".into(), ..push(1_000_000) },
        Push { lock: b"other".to_vec(), ..push(1_000_000) },
    ] {
        let mut acquisition = queued();
        tell(&mut acquisition, START, START, &wrong);
        assert!(matches!(acquisition.step(START), Step::Wait(_)));
    }
}

#[test]
fn push_older_than_busy_reply_is_a_hint() {
    let (sent, message, now) = (START + ms(500), START + ms(502), START + ms(503));
    for (read, connection, is_grant) in [
        (sent + ms(1), CONNECTION, true),
        (message, CONNECTION, false),
        (sent + ms(1), ConnectionId(2), false),
    ] {
        let mut acquisition = queued();
        let reply = busy_at(7000, 0, false);
        acquisition.on_response(now, Response { sent, read, connection: Some(connection), reply });
        tell(&mut acquisition, message, now, &push(1_000_000 + 1_400_000));
        let step = acquisition.step(now);
        assert_eq!(matches!(step, Step::Granted(_)), is_grant, "{step:?}");
    }
}

#[test]
fn hint_for_all_reaches_the_waiters_of_that_lock() {
    let for_all = |lock: &[u8]| {
        let (token, lock) = (String::new(), lock.to_vec());
        Push { id: 0, fence: Fence(0), expiry: Duration::ZERO, token, lock, ..push(0) }
    };
    let (mut acquisition, now) = asleep(30);
    tell(&mut acquisition, now, now, &for_all(b"other"));
    assert!(wait(&mut acquisition, now) > ms(10_000));
    tell(&mut acquisition, now, now, &for_all(b"key"));
    assert_eq!(wait(&mut acquisition, now), RECHECK_AS_FIRST);
}

#[test]
fn push_over_a_new_connection_is_a_hint() {
    // Another server by the same name, whose clock is ahead: what it granted long ago looks like
    // new.
    let (mut acquisition, now) = (queued(), START + ms(6000));
    acquisition.disconnected(now);
    subscribe(&mut acquisition, now, Subscription::Stands("redismutex:1".into()));
    tell(&mut acquisition, now, now, &push(1_000_000 + 60_000_000));
    assert!(asks(acquisition.step(now)).is_some());
}
