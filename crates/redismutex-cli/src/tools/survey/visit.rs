//! Asks one server for its facts, and writes nothing. The first silence ends the visit.

use super::facts::{Clock, Facts, PrimaryFacts, online_replicas, text_of};
use super::plan::{Depth, Preparation, can_stop};
use crate::exit::{Failure, fault_of};
use crate::report::pause::Pause;
use redismutex::blocking::{RedisMutex, Server};
use redismutex::unstable::UrlSummary;
use redismutex::unstable::pause::Primary;
use redismutex::{Error, Value};
use redismutex_core::protocol::{Fault, FaultKind, era_of};
use std::time::{Duration, Instant, SystemTime};

const SETTINGS: [&str; 12] = [
    "maxmemory-policy",
    "appendonly",
    "appendfsync",
    "no-appendfsync-on-rewrite",
    "save",
    "replica-read-only",
    "replica-priority",
    "repl-backlog-ttl",
    "min-replicas-to-write",
    "min-replicas-max-lag",
    "cluster-node-timeout",
    "cluster-require-full-coverage",
];
/// A script that does nothing. Its first line declares that it may write.
const EMPTY_WRITE: &str = "#!lua\nreturn";
/// A replica reports its offset once a second.
const CATCHES_UP_WITHIN: Duration = Duration::from_millis(1500);
const OFFSET_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The outer error ends the visit. The inner one is the refusal of one command.
type Answer<T> = Result<Result<T, Failure>, Failure>;

/// A proxy may close the connection at a command that it does not know, which is only a refusal.
fn answer<T>(reply: Result<T, Error>) -> Answer<T> {
    let is_gone = |fault: &Fault| fault.is_timeout() || fault.kind == FaultKind::NotSent;
    match reply {
        Err(error) if fault_of(&error).is_some_and(is_gone) => Err(error.into()),
        reply => Ok(reply.map_err(Failure::from)),
    }
}

/// Visits a host in a cluster's URL.
pub(super) fn seed(server: &Server) -> Result<Facts, Failure> {
    let mut visitor = Visitor::connect(server)?;
    visitor.read_info(["server"])?;
    visitor.read_cluster(Depth::Everything)?;
    Ok(visitor.facts)
}

/// The server at an address that is listed for a replica.
pub(super) enum Listed {
    Replica(Box<Facts>),
    /// It was that replica, and is a primary now.
    Promoted,
    /// A port mapping may lead to a server that is not ours.
    Stranger,
}

/// Visits a replica of the server that has the facts `primary`. Any other server gets only the
/// commands that show what it is.
pub(super) fn replica(server: &Server, primary: Option<&Facts>) -> Result<Listed, Failure> {
    let mut visitor = Visitor::connect(server)?;
    visitor.read_info(["replication"])?;
    let is_replica = match visitor.facts.field("role") {
        Some(role) => role == "slave",
        None => visitor.ask(&["HELLO"])?.is_ok_and(|reply| has_word(&reply, b"replica")),
    };
    let own = histories(&visitor.facts);
    let primarys = primary.map(histories).unwrap_or_default();
    let is_related = own.iter().any(|id| primarys.contains(id));
    if !is_replica {
        return Ok(if is_related { Listed::Promoted } else { Listed::Stranger });
    }
    if !is_related && !own.is_empty() && !primarys.is_empty() {
        return Ok(Listed::Stranger);
    }
    visitor.read_setup()?;
    visitor.read_cluster(Depth::Everything)?;
    Ok(Listed::Replica(visitor.facts.into()))
}

/// The present and the previous replication id, as far as INFO shows them.
fn histories(facts: &Facts) -> Vec<&str> {
    let ids = ["master_replid", "master_replid2"].into_iter().filter_map(|it| facts.field(it));
    ids.filter(|id| id.bytes().any(|digit| digit != b'0')).collect()
}

fn has_word(reply: &Value, word: &[u8]) -> bool {
    reply.list().is_some_and(|fields| fields.iter().any(|it| it.bytes() == Some(word)))
}

pub(super) fn primary(
    mutex: &RedisMutex,
    primary: &Primary,
    urls: &[UrlSummary],
    voter: usize,
    depth: Depth,
    prepare: Preparation<'_>,
) -> Result<Facts, Failure> {
    let server = primary.server();
    let mut visitor = Visitor::connect(&server)?;
    let pause = answer(prepare(primary).and_then(|()| match depth >= Depth::Slots {
        true => primary.status(),
        false => primary.clone().with_home_slots().status(),
    }))?;
    let is_quorum = urls.len() > 1;
    // An inspection needs the same keys, and shows no pause of a single voter.
    let needs_keys = |it: &Fault| it.is_acl_denial() && !it.is_acl_denial_of_command();
    let may_inspect = !is_quorum && pause.as_ref().is_err_and(|it| !it.has(needs_keys));
    let recorded_pause = may_inspect.then(|| Pause::current(mutex)).flatten();
    let stop = answer(primary.stop())?.ok().flatten();
    visitor.read_cluster(depth)?;
    let write = visitor.try_write()?;
    let needed = urls[voter].deployment.acknowledged_by.unwrap_or(0);
    let has_sentinels = primary.fails_over() && !primary.is_in_cluster();
    if depth == Depth::Everything {
        visitor.read_setup()?;
        visitor.read_info(["replication"])?;
        if visitor.facts.field("repl_backlog_active") == Some("1") {
            visitor.read_info(["commandstats"])?;
        }
    } else {
        // `pause --end` says whether it may end a stop that only running clients remember.
        let may_end_stop = depth == Depth::Slots && can_stop(urls);
        let sections = [
            // The `run_id` shows a voter with two names, and the uptime a restart.
            (is_quorum || depth == Depth::Slots).then_some("server"),
            write.is_err().then_some("memory"),
            (needed > 0 || has_sentinels || may_end_stop).then_some("replication"),
        ];
        visitor.read_info(sections.into_iter().flatten())?;
    }
    let unconfirmed = answer(primary.confirm(&visitor.facts.info))?.err();
    // `doctor` may recommend `acknowledged_by` wherever there are replicas.
    let wanted = match depth {
        Depth::Everything => needed.max(visitor.facts.replica_count().unwrap_or(0)),
        _ => needed,
    };
    let current_replicas = if wanted > 0 { visitor.current_replicas(wanted, depth)? } else { None };
    // The user of `ls` or the exporter need not be able to lock. Kvrocks refuses `WAIT 0`.
    let tries_wait = wanted > 0 && depth >= Depth::Slots;
    let wait_refusal = if tries_wait { visitor.ask(&["WAIT", "1", "1"])?.err() } else { None };
    let young_for = primary.fallback_wait();
    let found = PrimaryFacts {
        pause,
        recorded_pause,
        stop,
        young_for,
        write,
        current_replicas,
        wait_refusal,
        unconfirmed,
    };
    Ok(Facts { primary: Some(found), ..visitor.facts })
}

struct Visitor<'a> {
    server: &'a Server,
    facts: Facts,
}

impl<'a> Visitor<'a> {
    fn connect(server: &'a Server) -> Result<Self, Failure> {
        server.connect()?;
        Ok(Self { server, facts: Facts::default() })
    }

    fn ask(&self, words: &[impl AsRef<[u8]>]) -> Answer<Value> {
        answer(self.server.command(words))
    }

    fn text(&self, words: &[&str]) -> Result<Option<String>, Failure> {
        Ok(self.ask(words)?.ok().as_ref().and_then(text_of))
    }

    /// Reads the rest of INFO, TIME and the settings.
    fn read_setup(&mut self) -> Result<(), Failure> {
        self.read_info(["server", "memory", "persistence"])?;
        let before = SystemTime::now();
        let time = self.ask(&["TIME"])?;
        let after = SystemTime::now();
        let clock = |reply: Value| Some(Clock { before, server: parse_time(&reply)?, after });
        self.facts.clock = time.map(clock).transpose();
        // Redis 6 takes one name for each command.
        let replies = answer(self.server.commands(&SETTINGS.map(|name| ["CONFIG", "GET", name])))?;
        let value = |reply: Result<Value, Error>| text_of(reply.ok()?.list()?.get(1)?);
        let values = SETTINGS.into_iter().zip(replies.unwrap_or_default());
        self.facts.config =
            values.filter_map(|(name, reply)| Some((name, value(reply)?))).collect();
        Ok(())
    }

    fn read_info(
        &mut self,
        sections: impl IntoIterator<Item = &'static str>,
    ) -> Result<(), Failure> {
        for section in sections {
            match self.ask(&["INFO", section])? {
                Ok(reply) => self.facts.info.extend(text_of(&reply).map(|text| text + "\r\n")),
                Err(refusal) => self.facts.info_refusal = Some(refusal),
            }
        }
        Ok(())
    }

    fn read_cluster(&mut self, depth: Depth) -> Result<(), Failure> {
        // Every user may run HELLO, so a single server gets no entry in its ACL log.
        let may_be_node = match self.ask(&["HELLO"])? {
            Ok(reply @ Value::List(_)) => has_word(&reply, b"cluster"),
            Err(failure) => !failure.is_outage,
            Ok(_) => true,
        };
        if may_be_node {
            self.facts.cluster_nodes = self.text(&["CLUSTER", "NODES"])?;
            if depth == Depth::Everything {
                self.facts.cluster_info = self.text(&["CLUSTER", "INFO"])?;
            }
        }
        Ok(())
    }

    /// Sends a command that does nothing, but that the server refuses whenever it refuses writes.
    fn try_write(&self) -> Answer<()> {
        let reply = match self.ask(&["EVAL", EMPTY_WRITE, "0"])? {
            // Redis 6 knows no such first line. It counts all of XGROUP as a write instead.
            Err(failure) if failure.has(Fault::is_compile_error) => {
                self.ask(&["XGROUP", "HELP"])?
            }
            reply => reply,
        };
        // A node that is cut off knows an owner of each slot, and refuses writes all the same. Only
        // a command with a key meets that, and does so before it would be redirected.
        if let (Ok(_), Some(coverage)) = (&reply, self.facts.coverage()) {
            let key = era_of(coverage.own.unwrap_or(0));
            match self.ask(&[&b"EVAL"[..], EMPTY_WRITE.as_bytes(), b"1", &key])? {
                Err(failure) if failure.has(Fault::is_unready) => return Ok(Err(failure)),
                _ => {}
            }
        }
        Ok(reply.map(drop))
    }

    /// Waits until `needed` replicas have all that the primary had at its first INFO. A replica
    /// that applies no writes may still be online, and show no lag.
    fn current_replicas(&self, needed: u32, depth: Depth) -> Result<Option<u32>, Failure> {
        let Some(target) = self.facts.number("master_repl_offset") else { return Ok(None) };
        let deadline = Instant::now() + CATCHES_UP_WITHIN;
        let mut info = self.facts.info.clone();
        let mut may_send_wait = depth >= Depth::Slots;
        loop {
            let offsets = online_replicas(&info).filter_map(|it| it.field("offset")?.parse().ok());
            let offsets: Vec<u64> = offsets.collect();
            let count = |least| offsets.iter().map(|it| u32::from(*it >= least)).sum::<u32>();
            if depth == Depth::Glance && self.facts.reporting_replicas() >= needed {
                return Ok(Some(count(0)));
            }
            if count(target) >= needed.min(count(0)) || Instant::now() >= deadline {
                return Ok(Some(count(target)));
            }
            if std::mem::take(&mut may_send_wait) {
                // A WAIT that cannot be met makes the primary ask its replicas for a report now.
                let _ = self.ask(&["WAIT", &(count(0) + 1).to_string(), "1"])?;
            } else {
                std::thread::sleep(OFFSET_POLL_INTERVAL);
            }
            let Some(text) = self.text(&["INFO", "replication"])? else { return Ok(None) };
            info = text;
        }
    }
}

fn parse_time(reply: &Value) -> Option<SystemTime> {
    let number = |at: usize| text_of(reply.list()?.get(at)?)?.parse().ok();
    let (seconds, micros) = (number(0)?, number(1)?);
    let fraction = Duration::from_micros(micros);
    // Envoy answers TIME itself, with the whole time in place of the fraction.
    if fraction >= Duration::from_secs(1) {
        return None;
    }
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds).checked_add(fraction)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_read_to_the_microsecond_and_has_no_fraction_above_a_second() {
        let parse = |parts: [&str; 2]| {
            parse_time(&Value::List(parts.map(|it| Value::Bytes(it.into())).into()))
        };
        assert_eq!(
            parse(["5", "7"]),
            Some(SystemTime::UNIX_EPOCH + Duration::from_micros(5_000_007))
        );
        assert_eq!(parse(["1798700000", "1798700000000007"]), None);
    }
}
