//! Starts the contending processes and injects the faults. `judge` checks the outcome.

use crate::dice::Dice;
use crate::judge::{Stop, Verdict};
use crate::setups::Setup;
use crate::{EXPIRY, FAILOVER_EXPIRY};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::child::{self, Process};
use redismutex_testkit::history::{Recorder, now_ns, read};
use redismutex_testkit::{Admin, LONG_LEASE, PATIENCE, Server, eventually};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The least time without a disturbance.
const CALM: Duration = Duration::from_millis(400);

/// What happens to them. All of it passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disturbance {
    /// The process that holds a key dies; another takes its place.
    KillHolder,
    /// Any process stands still for up to one and a half leases, holding or waiting.
    Stop,
    /// The server closes every connection.
    CutAll,
    /// The server forgets its scripts.
    FlushScripts,
    /// A server passes its role on, dies, or stands still for some seconds.
    StrikeServer,
}

impl Disturbance {
    /// All that can happen where there is one server.
    pub(crate) const ALL: [Self; 4] =
        [Self::KillHolder, Self::Stop, Self::CutAll, Self::FlushScripts];
    /// A server is struck every other time.
    pub(crate) const WITH_FAILOVERS: [Self; 6] = [
        Self::StrikeServer,
        Self::KillHolder,
        Self::StrikeServer,
        Self::Stop,
        Self::StrikeServer,
        Self::CutAll,
    ];
}

pub(crate) struct Crowd {
    setup: Setup,
    expiry: Duration,
    history: PathBuf,
    recorder: Recorder,
    size: usize,
    keys: Vec<String>,
    manner: &'static str,
}

impl Crowd {
    pub(crate) fn new(size: usize, keys: &[&str], manner: &'static str) -> Self {
        // With `EXPIRY`, a stall could end the lease of a greedy holder, and nobody would wait.
        let expiry = if manner == "greedy" { LONG_LEASE } else { EXPIRY };
        Self::at(Setup::One(Server::start()), expiry, size, keys, manner)
    }

    /// On servers that fail over.
    pub(crate) fn through_failovers(setup: Setup, size: usize, keys: &[&str]) -> Self {
        Self::at(setup, FAILOVER_EXPIRY, size, keys, "honest")
    }

    fn at(
        setup: Setup,
        expiry: Duration,
        size: usize,
        keys: &[&str],
        manner: &'static str,
    ) -> Self {
        let history = setup.dir().join("history");
        let recorder = Recorder::create(&history).unwrap();
        let keys = keys.iter().map(|key| key.to_string()).collect();
        Self { setup, expiry, history, recorder, size, keys, manner }
    }

    fn watch(&self) -> RedisMutex {
        let urls = self.setup.urls();
        let builder = RedisMutex::builder(&urls[0]).longest_lease(self.expiry).expiry(self.expiry);
        urls[1..].iter().fold(builder, |builder, url| builder.node(url)).connect().unwrap()
    }

    /// Lets them contend for so long, and judges.
    pub(crate) fn run(self, length: Duration, disturbances: &[Disturbance]) -> Verdict {
        let watch = self.watch();
        // Greedy processes all queue first, so that the last waits for the others' whole turns.
        let gate = (self.manner == "greedy").then(|| watch.acquire(&self.keys[0]).unwrap());
        let end_ns = now_ns() + u64::try_from(length.as_nanos()).unwrap();
        let mut members: Vec<_> =
            (0..self.size).map(|number| self.member(number, end_ns)).collect();
        let stalls = std::thread::spawn(move || stalls_until(end_ns));
        if let Some(gate) = gate {
            eventually(|| watch.inspect(&self.keys[0]).unwrap().waiting == self.size as u64);
            gate.release().unwrap();
        }
        let (mut dice, mut stops, mut done) = (Dice::new(), Vec::new(), 0);
        let end = Instant::now() + length;
        while Instant::now() + self.expiry < end {
            if !disturbances.is_empty() {
                let disturbance = *dice.pick(disturbances);
                let struck = self.disturb(disturbance, &watch, &mut members, &mut dice, end_ns);
                done += usize::from(struck.is_some());
                stops.extend(struck.flatten());
            }
            // Its consequences shall be over before the next one, so that a wait bears one at most.
            self.until_it_goes_on(&watch, &members, end_ns);
            let calm_until = Instant::now() + CALM + Duration::from_millis(dice.below(200));
            self.until_waiters_have_had_a_turn(&watch, end_ns);
            std::thread::sleep(calm_until.saturating_duration_since(Instant::now()));
        }
        for member in &members {
            let end = member.wait(PATIENCE).expect("it ends by itself");
            assert!(end.success(), "a process failed: {:?}", member.said());
        }
        drop(watch);
        // A control must be found to wait for long, whatever else stalls.
        let stalls = stalls.join().unwrap();
        if self.manner == "honest" {
            stops.extend(stalls);
        }
        let complaints = complaints(&members);
        self.assert_clean();
        Verdict::of(&read(&self.history).unwrap(), &stops, done, complaints)
    }

    fn member(&self, number: usize, end_ns: u64) -> Process {
        let api = if number.is_multiple_of(2) { "async" } else { "blocking" };
        let told = [
            ("URLS", self.setup.urls().join(" ")),
            ("EXPIRY_MS", self.expiry.as_millis().to_string()),
            ("KEYS", self.keys.join(",")),
            ("HISTORY", self.history.to_str().unwrap().to_owned()),
            ("END_NS", end_ns.to_string()),
            ("MANNER", self.manner.to_owned()),
        ];
        let told: Vec<_> = told.iter().map(|(name, value)| (*name, &**value)).collect();
        child::spawn("worker", api, &told)
    }

    /// `None` where there was nobody to be disturbed.
    fn disturb(
        &self,
        disturbance: Disturbance,
        watch: &RedisMutex,
        members: &mut [Process],
        dice: &mut Dice,
        end_ns: u64,
    ) -> Option<Option<Stop>> {
        match disturbance {
            Disturbance::KillHolder => {
                let at = self.holder(watch, members, dice.pick::<String>(&self.keys))?;
                members[at].kill9();
                self.recorder.killed(members[at].pid());
                members[at] = self.member(at, end_ns);
            }
            Disturbance::Stop => {
                let member = dice.pick(members);
                let from_ns = now_ns();
                let pause = member.pause();
                let most = u64::try_from(self.expiry.as_millis()).unwrap() * 3 / 2;
                std::thread::sleep(Duration::from_millis(50 + dice.below(most)));
                pause.resume();
                return Some(Some(Stop { pid: Some(member.pid()), from_ns, until_ns: now_ns() }));
            }
            Disturbance::CutAll => {
                for admin in self.setup.admins() {
                    admin.kill_clients();
                }
            }
            Disturbance::FlushScripts => {
                self.setup.admins().iter().for_each(Admin::script_flush);
            }
            Disturbance::StrikeServer => {
                let key = dice.pick::<String>(&self.keys).clone();
                self.setup.strike(&key, dice);
            }
        }
        Some(None)
    }

    /// Who holds this key just now: its label is its process.
    fn holder(&self, watch: &RedisMutex, members: &[Process], key: &str) -> Option<usize> {
        let until = Instant::now() + self.expiry;
        while Instant::now() < until {
            let label = watch.holder(key).ok().flatten().and_then(|holder| holder.label);
            let pid = label.and_then(|label| label.parse().ok());
            if let Some(at) = members.iter().position(|member| Some(member.pid()) == pid) {
                return Some(at);
            }
        }
        None
    }

    /// Every key is held by one that lives. That it takes no longer than it may is the judge's to
    /// say.
    fn until_it_goes_on(&self, watch: &RedisMutex, members: &[Process], end_ns: u64) {
        let until = Instant::now() + PATIENCE;
        // A disturbance may have taken until all had ended by themselves.
        let goes_on = || self.manner == "honest" && now_ns() < end_ns;
        for key in &self.keys {
            while goes_on() && self.holder(watch, members, key).is_none() {
                let seen = || watch.inspect(key);
                assert!(Instant::now() < until, "nobody gets {key:?} any more: {:?}", seen());
            }
        }
    }

    /// On a busy machine, one round of the queue can outlast any fixed time.
    fn until_waiters_have_had_a_turn(&self, watch: &RedisMutex, end_ns: u64) {
        for key in &self.keys {
            let queue = || watch.inspect(key).map(|it| it.waiters).unwrap_or_default();
            let earlier: Vec<_> = queue().into_iter().map(|it| it.value).collect();
            while now_ns() < end_ns && queue().iter().any(|it| earlier.contains(&it.value)) {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
    }

    /// When all is over, nothing is left that does not go away by itself.
    fn assert_clean(&self) {
        for admin in self.setup.primaries() {
            let locks = || admin.keys_matching("*").into_iter().filter(|it| self.keys.contains(it));
            eventually(|| locks().next().is_none());
            for key in admin.keys_matching("*") {
                assert!(admin.pttl(&key) != -1, "{key} would live forever");
            }
        }
    }
}

/// The times in which the machine did not run a thread that was due. They are no fault of the lock.
fn stalls_until(end_ns: u64) -> Vec<Stop> {
    const LATE_NS: u64 = 50_000_000;
    let (mut stalls, mut from_ns) = (Vec::new(), now_ns());
    while from_ns < end_ns {
        std::thread::sleep(Duration::from_millis(5));
        let until_ns = now_ns();
        if until_ns - from_ns > LATE_NS {
            stalls.push(Stop { pid: None, from_ns, until_ns });
        }
        from_ns = until_ns;
    }
    stalls
}

fn complaints(members: &[Process]) -> Vec<String> {
    let said = members.iter().flat_map(Process::said);
    said.filter(|line| line.starts_with("failed")).collect()
}
