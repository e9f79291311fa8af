//! No two guards are valid at once under random faults: late and lost packets, cancelled calls and
//! frozen servers. This also holds where the server denies messages, companion keys or scripts.

use crate::support::ms;
use redismutex::{Guard, RedisMutex};
use redismutex_testkit::proxy::{Action, Direction, Matcher, Rule};
use redismutex_testkit::server::Profile;
use redismutex_testkit::{Flavor, PATIENCE, Proxy, Rng, Server};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

const HOLDERS: u64 = 6;
/// An attack that saw fewer locks held proves nothing.
const LEAST_HELD: usize = 4;

/// How long the attack goes on; longer by hand, to search.
fn attack_lasts() -> Duration {
    let asked = std::env::var("REDISMUTEX_RANDOM_FAULTS_SECONDS").ok();
    Duration::from_secs(asked.and_then(|it| it.parse().ok()).unwrap_or(2))
}

fn seed() -> u64 {
    let asked = std::env::var("REDISMUTEX_RANDOM_FAULTS_SEED").ok();
    asked.and_then(|it| it.parse().ok()).unwrap_or_else(|| u64::from(std::process::id()))
}

/// From when until when a guard was valid, and what it is called.
type Turn = (Instant, Instant, String);

/// Whether the attack goes on.
fn is_on(until: Instant, turns: &Mutex<Vec<Turn>>) -> bool {
    let now = Instant::now();
    now < until || (now < until + PATIENCE && turns.lock().unwrap().len() < LEAST_HELD)
}

/// One holder after another, each treated badly.
struct Attacked {
    mutex: RedisMutex,
    rng: Rng,
    turns: Arc<Mutex<Vec<Turn>>>,
    name: u64,
}

impl Attacked {
    fn ms(&mut self, least: u64, most: u64) -> Duration {
        ms(least + self.rng.below((most - least) as usize) as u64)
    }

    async fn run(mut self, until: Instant) {
        while is_on(until, &self.turns) {
            let expiry = self.ms(60, 500);
            let mutex = self.mutex.clone().with_expiry(expiry).with_block_time(ms(3000));
            let patience = if self.rng.chance(0.3) { self.ms(0, 60) } else { self.ms(200, 3000) };
            match timeout(patience, mutex.acquire("k")).await {
                Ok(Ok(guard)) => self.hold(guard, expiry).await,
                _ => sleep(self.ms(0, 20)).await,
            }
        }
    }

    async fn hold(&mut self, mut guard: Guard, expiry: Duration) {
        let begun = Instant::now();
        let mut proved = begun;
        let mut story = format!("{} for {expiry:?}", self.name);
        for _ in 0..1 + self.rng.below(4) {
            let pause = Instant::now() + self.ms(0, 60);
            loop {
                // Read before the guard is asked: it was valid until then at least.
                let now = Instant::now();
                if !guard.is_valid() {
                    break;
                }
                proved = now;
                if now > pause {
                    break;
                }
                sleep(ms(1)).await;
            }
            if self.rng.chance(0.6) {
                let (length, patience) = (self.ms(30, 2500), self.ms(0, 120));
                let extended = timeout(patience, guard.extend(length)).await;
                story += &format!(", {length:?} {}", extended.is_ok_and(|it| it.is_ok()));
            }
            let now = Instant::now();
            if guard.is_valid() {
                proved = now;
            }
        }
        // After a stall the lease may have ended before `begun`, within the turn of another holder.
        if proved > begun {
            self.turns.lock().unwrap().push((begun, proved, story));
        }
        match self.rng.below(5) {
            0 => drop(timeout(self.ms(0, 30), guard.release()).await),
            1 => drop(guard),
            2 if expiry < ms(300) => guard.leak(),
            _ => drop(guard.release().await),
        }
    }
}

/// Does something to one of the ways to the server.
fn disturb(rng: &mut Rng, server: &Server, proxies: &[Proxy]) {
    let proxy = rng.pick(proxies);
    let scripts = || {
        Matcher::test(|args| {
            args.first().is_some_and(|name| name.starts_with(b"EVAL") || name == b"SET")
        })
    };
    let once = |matcher, action| drop(proxy.rule(Rule::when(matcher).first(1).then(action)));
    match rng.below(14) {
        0 | 1 => once(scripts(), Action::HoldRequest),
        2 => once(scripts(), Action::HoldReply),
        3 => once(Matcher::push(), Action::HoldReply),
        4 => once(scripts(), Action::DuplicateRequest),
        5 => once(scripts(), Action::CloseAfterForward),
        6 => once(scripts(), Action::DelayRequest(rng.between(ms(10), ms(400)))),
        7 => once(scripts(), Action::DelayReply(rng.between(ms(10), ms(400)))),
        8 => once(Matcher::push(), Action::DropRequest),
        9 => proxy.close_all(),
        10 => {
            proxy.blackhole(Direction::ToClient);
            thread::sleep(rng.between(ms(5), ms(200)));
            proxy.heal();
        }
        11 => {
            let paused = server.pause();
            thread::sleep(rng.between(ms(5), ms(250)));
            drop(paused);
        }
        12 => server.admin().script_flush(),
        _ => drop(server.admin().kill_clients()),
    }
    if rng.chance(0.5) {
        proxies.iter().for_each(Proxy::let_go);
    }
}

/// Gives the number of locks that were held.
fn attack(server: &Server, url: &str) -> usize {
    let seed = seed();
    let until = Instant::now() + attack_lasts();
    let proxies: Vec<_> = (0..HOLDERS).map(|_| Proxy::start(server.address())).collect();
    let turns = Arc::new(Mutex::new(Vec::new()));
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).enable_all().build().unwrap();
    let holders: Vec<_> = proxies
        .iter()
        .zip(0..)
        .map(|(proxy, name)| {
            let url = url.replace(&server.address().to_string(), &proxy.address().to_string());
            let builder = RedisMutex::builder(url).delay(ms(30));
            let (mutex, turns) = (builder.build().unwrap(), turns.clone());
            let rng = Rng::new(seed * 100 + name);
            runtime.spawn(Attacked { mutex, rng, turns, name }.run(until))
        })
        .collect();
    let mut rng = Rng::new(seed);
    while is_on(until, &turns) {
        disturb(&mut rng, server, &proxies);
        thread::sleep(ms(rng.below(250) as u64));
    }
    proxies.iter().for_each(Proxy::clear_rules);
    proxies.iter().for_each(Proxy::let_go);
    holders.into_iter().for_each(|holder| runtime.block_on(holder).unwrap());
    let mut turns = turns.lock().unwrap().clone();
    turns.sort();
    for pair in turns.windows(2) {
        let [(_, end, one), (begin, _, other)] = pair else { continue };
        let both = end.saturating_duration_since(*begin);
        assert!(
            both.is_zero(),
            "seed {seed}: {one:?} and {other:?} were valid at once for {both:?}"
        );
    }
    println!("seed {seed}: {} locks were held", turns.len());
    turns.len()
}

fn assert_held(held: usize) {
    assert!(held >= LEAST_HELD, "only {held} locks were held");
}

#[test]
fn no_two_guards_are_valid_at_once() {
    let server = Server::start();
    assert_held(attack(&server, &server.bare_url()));
}

#[test]
fn no_two_guards_are_valid_at_once_without_messages() {
    let server = Server::start();
    server.admin().acl_setuser("app", &["on", ">secret", "~*", "+@all", "resetchannels"]);
    assert_held(attack(&server, &format!("redis://app:secret@{}/0", server.address())));
}

#[test]
fn no_two_guards_are_valid_at_once_without_companion_keys() {
    let server = Server::start();
    server.admin().acl_setuser("app", &["on", ">secret", "~k", "&*", "+@all"]);
    assert_held(attack(&server, &format!("redis://app:secret@{}/0", server.address())));
}

#[test]
fn no_two_guards_are_valid_at_once_without_scripts() {
    if Flavor::Valkey91.find_or_say("no_two_guards_without_scripts").is_none() {
        return;
    }
    let server = Server::builder().flavor(Flavor::Valkey91).start();
    assert_held(attack(&server, &server.url_as(Profile::NoScripts)));
}
