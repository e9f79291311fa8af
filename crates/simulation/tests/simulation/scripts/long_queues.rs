//! Queues in which one process has many waiters at the head.

use super::{Bench, By, SECOND, START};
use redismutex_core::protocol::{Command, Delivery, Share, waiter_entry};
use std::time::Duration;

/// The prefixes of the tokens of a mutex and of a share.
const KINDS: [&str; 2] = ["", "~share:1:1:"];

struct Queue {
    bench: Bench,
    prefix: &'static str,
}

/// The ticket of the waiter with this number. There is room for others in between.
fn ticket(number: u64) -> u64 {
    START + 10 * (number + 1)
}

impl Queue {
    /// A held lock with `waiters` waiters of the process "big", named by their numbers.
    fn new(prefix: &'static str, waiters: u64) -> Self {
        let mut queue = Self { bench: Bench::new(), prefix };
        for channel in ["big", "small"] {
            queue.bench.machine.subscribe(channel.as_bytes());
        }
        queue.asks("holder", "big", 0);
        queue.extends("holder", 60);
        for number in 0..waiters {
            queue.queues_like_2_1(&number.to_string(), "big", ticket(number));
        }
        // Every waiter asks again soon after queueing. Only these do more than read their place.
        queue.bench.machine.set_time(START + SECOND);
        for number in (0..waiters).step_by(32) {
            queue.asks(&number.to_string(), "big", ticket(number));
        }
        queue
    }

    fn token(&self, name: &str) -> String {
        let token = format!("{}{name}", self.prefix);
        assert_eq!(Share::of_token(&token).is_some(), !self.prefix.is_empty());
        token
    }

    fn entry(&self, name: &str, channel: &str) -> Vec<u8> {
        waiter_entry(Duration::from_secs(1), Delivery::Channel(channel), 1, &self.token(name), "")
    }

    fn asks(&mut self, name: &str, channel: &str, ticket: u64) {
        self.bench.asks(&self.token(name), By::Channel(channel), ticket);
    }

    /// The writes with which a script of 2.1 queues a waiter that has a ticket.
    fn queues_like_2_1(&mut self, name: &str, channel: &str, ticket: u64) {
        let (key, entry) = (self.bench.keys.queue(), self.entry(name, channel));
        let score = ticket.to_string();
        drop(self.bench.machine.command(&[b"ZADD", key, b"NX", score.as_bytes(), &entry]));
        drop(self.bench.machine.command(&[b"PEXPIRE", key, b"120000"]));
    }

    /// Returns how many entries the command reads, and the names of the waiters that it tells.
    fn run(&mut self, command: Command) -> (usize, Vec<String>) {
        let _ = (self.bench.machine.members_read(), self.bench.told());
        self.bench.run(command);
        let told = self.bench.told().iter().map(|it| it[self.prefix.len()..].to_owned()).collect();
        (self.bench.machine.members_read(), told)
    }

    fn extends(&mut self, name: &str, seconds: u64) -> (usize, Vec<String>) {
        let (token, expiry) = (self.token(name).into(), Duration::from_secs(seconds));
        self.run(Command::Extend { token, expiry, seen_end: None, fence: None })
    }

    fn releases(&mut self, name: &str, channel: Option<&str>) -> (usize, Vec<String>) {
        let entry = channel.map(|channel| self.entry(name, channel).into());
        self.run(Command::Release {
            token: self.token(name).into(),
            entry,
            first_entry: None,
            cuts_record: false,
            fence: None,
        })
    }
}

#[test]
fn entries_read_do_not_grow_with_the_queue_and_the_second_process_is_told() {
    for prefix in KINDS {
        let [few, many] = [100, 10_000].map(|waiters| {
            let mut queue = Queue::new(prefix, waiters);
            let alone = queue.extends("holder", 50);
            assert_eq!(alone.1, ["0"]);
            queue.asks("leaves", "small", 0);
            queue.bench.machine.set_time(START + SECOND + 1);
            queue.asks("stays", "small", 0);
            let extension = queue.extends("holder", 40);
            assert_eq!(extension.1, ["0", "leaves"]);
            let giving_up = queue.releases("leaves", Some("small"));
            assert_eq!(giving_up.1, ["0", "stays"]);
            let hand_off = queue.releases("holder", None);
            assert_eq!(hand_off.1, ["0", "1", "stays"]);
            [alone.0, extension.0, giving_up.0, hand_off.0]
        });
        assert_eq!(few, many, "{prefix}");
        assert!(many.iter().all(|read| (1..=40).contains(read)), "{prefix}: {many:?}");
    }
}

/// As after a failover, or after its process was taken for dead.
#[test]
fn waiter_that_queues_with_an_old_ticket_amid_another_process_is_told() {
    for prefix in KINDS {
        for queues in [Queue::asks, Queue::queues_like_2_1] {
            let mut queue = Queue::new(prefix, 100);
            queues(&mut queue, "amid", "small", ticket(50) + 1);
            queue.asks("64", "big", ticket(64));
            assert_eq!(queue.extends("holder", 50).1, ["0", "amid"]);
        }
    }
}

#[test]
fn process_is_told_when_many_waiters_of_another_return_ahead_of_it() {
    for prefix in KINDS {
        let mut queue = Queue::new(prefix, 100);
        for number in 0..30 {
            queue.asks(&format!("early {number:02}"), "small", START + 1);
        }
        assert_eq!(queue.extends("holder", 50).1, ["early 00", "0"]);
    }
}

#[test]
fn waiter_that_came_after_the_clock_was_set_back_is_told() {
    let mut queue = Queue::new("", 100);
    let now = ticket(50) + 1;
    queue.bench.machine.set_time(now);
    queue.asks("amid", "small", 0);
    queue.asks("amid", "small", now);
    assert_eq!(queue.extends("holder", 50).1, ["0", "amid"]);
}

#[test]
fn queue_that_has_emptied_leaves_no_bookmark() {
    let mut queue = Queue::new("", 100);
    assert_eq!(queue.bench.machine.members(queue.bench.keys.seen()).len(), 1);
    queue.releases("holder", None);
    for number in 0..100 {
        queue.releases(&number.to_string(), None);
    }
    assert_eq!(queue.bench.machine.keys(), [queue.bench.keys.grant()]);
}
