//! `redismutex doctor`: checks whether locks work on these servers for this user.
//!
//! It takes one survey, with its own [`probes`] at each server, and then tries a test [`lock`].
//! The other rows are pure functions of those results, in [`checks`].

mod acl;
mod cache;
mod checks;
mod commands;
mod cure;
mod failover;
mod fallback;
mod finding;
mod host;
mod lock;
mod needs;
mod once;
mod pause;
mod probes;
mod records;
mod report;
mod requirements;
mod sentinels;
mod server;
mod settings;
mod shares;
mod units;
mod uptime;
mod url;
mod user;
mod verdict;
mod voters;

use super::locks::current_pause;
use super::survey::readiness::{Readiness, readiness};
use super::survey::{Depth, Survey};
use crate::args::{DoctorArgs, ServerArgs};
use crate::exit::Failure;
use crate::server::{bare_numbers, connect_quietly, shard, summaries};
use crate::text::clean_key;
use checks::Evidence;
use finding::{Blocker, Finding, Kind};
use host::primaries;
use probes::Probes;
use redismutex::Value;
use redismutex::blocking::{RedisMutex, Server};
use redismutex::unstable::pause::ignore_pauses;
use redismutex_core::protocol::Fault;
use report::Summary;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;
use user::{ASK_FOR_PATTERN, AclUser, prefix_of};

/// If a server has not answered after this time, the next one is asked too.
const NEXT_SERVER_DELAY: Duration = Duration::from_millis(250);

/// Exits with 1 if any finding needs a remedy.
pub(crate) fn run(args: &DoctorArgs) -> Result<u8, Failure> {
    let prefix = match &args.pattern {
        Some(pattern) => Some(prefix_of(pattern.as_bytes()).ok_or_else(|| {
            let shown = clean_key(pattern.as_bytes());
            Failure::usage(format!("'{shown}': give the prefix of your keys, as in 'app:*'"))
        })?),
        None => None,
    };
    let urls = summaries(&args.server)?;
    let user_of =
        |server: Option<&Server>| AclUser::of(server, &urls, prefix).map_err(Failure::usage);
    let print = |findings: &[Finding]| report::print(args, findings, &Summary::default());
    let mutex = match connect_quietly(&args.server) {
        Ok(mutex) => mutex,
        Err(failure) if failure.fault.as_ref().is_some_and(Fault::is_acl_denial_of_command) => {
            let user = user_of(None)?;
            let mut findings = acl::without_connection(&urls, &user);
            findings.extend(user.is_guess.then(|| lock::failed("acquire", ASK_FOR_PATTERN)));
            print(&findings)?;
            return Err(failure);
        }
        // The ACL denies the database, and the message names it.
        Err(failure) if failure.fault.as_ref().is_some_and(Fault::is_acl_denial) => {
            print(&[acl::without_database(&failure.message)])?;
            return Err(failure);
        }
        Err(failure) => return Err(failure),
    };
    let answers = match urls.len() {
        1 => format!("{} answers", mutex.address()),
        count => format!("a majority of the {count} nodes answers"),
    };
    let mut first = vec![Finding::ok("server", answers)];
    let blocked = |check, text| Finding::remedy(Kind::Blocks(Blocker::Servers), check, text);
    // The other checks would pass or fail by the slot of the test key.
    if urls.len() == 1
        && let Some(fault) = shard::fault(&mutex)
    {
        first.push(blocked(url::CHECK, fault));
        return print(&first);
    }
    let server = answering(&mutex);
    let mut user = user_of(server.as_ref())?;
    user.obstacle = server.and_then(|server| acl::obstacle(&server, &user));
    let (survey, probes) = Survey::with_probe(&mutex, &urls, Depth::Everything, &|visit| {
        probes::run(visit, &urls[visit.node.voter], &user)
    });
    let probes = Probes(probes);
    let failures: Option<Vec<_>> =
        primaries(&survey).map(|it| it.node().facts.as_ref().err()).collect();
    if let Some([failure, ..]) = failures.as_deref() {
        // A further connection that fails has the exit code of a first one, as at `maxclients`.
        connect_quietly(&args.server)?;
        first.push(blocked("server", format!("it stopped answering: {}", failure.message)));
        return print(&first);
    }
    first.extend(acl::examine(&survey, &probes, &user));
    user.lacks_rules = first.iter().any(|it| it.check == acl::CHECK);
    first.extend(try_locks(&args.server, &mutex, &survey, &probes, &user)?);
    let units = units::examine(&bare_numbers(&args.server)?);
    let evidence = Evidence { probes: &probes, user: &user, first, units };
    let findings = cure::tried(&survey, |survey| checks::all(survey, &evidence));
    let obstacle = match readiness(&survey) {
        Readiness::No(obstacle) => Some(obstacle.to_string()),
        Readiness::Yes | Readiness::Unknown => None,
    };
    // Print only now that the test lock is released, because a broken pipe exits the process.
    report::print(args, &findings, &Summary { unread: checks::unread(&survey).len(), obstacle })
}

/// The rows of the pause, of the test lock, and of a quorum's voters.
fn try_locks(
    args: &ServerArgs,
    mutex: &RedisMutex,
    survey: &Survey,
    probes: &Probes,
    user: &AclUser,
) -> Result<Vec<Finding>, Failure> {
    let is_quorum = survey.urls.len() > 1;
    let probed = || primaries(survey).filter_map(|host| Some((host, &probes.of(host)?.server)));
    // An inspection would wait for a silent server once more.
    let all_answer = probed().count() == primaries(survey).count();
    let pause = pause::examine(args, survey, all_answer.then(|| current_pause(mutex)).flatten());
    let tries_lock = pause.as_ref().is_none_or(|it| it.allows_test_lock);
    let mut findings = Vec::from_iter(pause.map(|it| it.finding));
    if let Some(first @ (host, _)) = probed().next().filter(|_| tries_lock) {
        // An ordinary acquire would store this client's pause length, and might begin a pause.
        let tester = connect_quietly(args)?;
        ignore_pauses(&tester);
        let expiry = lock::expiry(args);
        let has_shards = !is_quorum && url::is_cluster(host.url());
        match has_shards.then(|| voters::try_each_server(&tester, host, probes, user, expiry)) {
            Some(Err(why)) => findings.push(lock::failed("acquire", why)),
            _ => findings.extend(lock::examine(&tester, first, user, expiry, is_quorum)),
        }
        // Where this fails, the companion keys expire.
        for (_, server) in probed() {
            let _ = server.commands(&[&user.grant, &user.last].map(|key| [b"DEL", &key[..]]));
        }
    }
    if is_quorum {
        findings.extend(voters::examine(args, survey, probes, user)?);
    }
    Ok(findings)
}

/// The first primary that answers, to ask for the user's name and keys.
fn answering(mutex: &RedisMutex) -> Option<Server> {
    let mut servers = mutex.servers_by_voter().ok()?.concat();
    if servers.len() == 1 {
        return servers.pop();
    }
    let (answers, answered) = mpsc::channel();
    for server in servers {
        let answers = answers.clone();
        // The survey reports a server that is silent, so nobody waits for this thread.
        let ask =
            move || server.commands(&[["PING"]]).is_ok().then(|| answers.send(server).is_ok());
        drop(thread::Builder::new().spawn(ask));
        if let Ok(server) = answered.recv_timeout(NEXT_SERVER_DELAY) {
            return Some(server);
        }
    }
    drop(answers);
    answered.recv().ok()
}

fn string_of(reply: &Value) -> Option<String> {
    let Value::Bytes(text) = reply else { return None };
    Some(String::from_utf8_lossy(text).into_owned())
}
