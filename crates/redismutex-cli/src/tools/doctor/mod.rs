//! `redismutex doctor`: checks whether locks work on these servers for this user.
//!
//! It takes one survey, with its own [`probes`] at each server, and then tries a [`test_lock`]. The
//! [`checks`] are pure functions of those results. So the [`trial`] can repeat them on a copy of the
//! survey to which a cure has been applied.

mod advice;
mod checks;
mod cure;
mod finding;
mod host;
mod lease_rules;
mod needs;
mod probes;
mod report;
mod test_lock;
mod trial;
mod url;
mod user;
mod verdict;

pub(crate) use checks::requirements;

use super::survey::{Depth, Role, Survey};
use crate::args::DoctorArgs;
use crate::exit::Failure;
use crate::report::pause::Pause;
use crate::server::{connect_quietly, public_urls, shard, summaries};
use crate::text::clean_key;
use finding::{Finding, Row};
use host::{Evidence, Host, TestLock};
use redismutex::blocking::{RedisMutex, Server};
use redismutex_core::protocol::Fault;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;
use user::{AclUser, prefix_of};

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
    let print = |rows: &[Row]| report::print(args, rows, |_| None);
    let mutex = match connect_quietly(&args.server) {
        Ok(mutex) => mutex,
        Err(failure) => {
            if let Some(denial) = failure.fault.as_ref().filter(|it| Fault::is_acl_denial(it)) {
                print(&checks::without_connection(denial, &urls, &user_of(None)?))?;
            }
            return Err(failure);
        }
    };
    // The other checks would pass or fail by the slot of the test key.
    if urls.len() == 1
        && let Some(fault) = shard::fault(&mutex)
    {
        return print(&[Row::general("url", Finding::blocks(fault))]);
    }
    let server = answering(&mutex);
    let user = user_of(server.as_ref())?;
    let acl_obstacle = server.and_then(|server| probes::acl::obstacle(&server, &user));
    let (survey, probes) = Survey::with_probe(&mutex, &urls, Depth::Everything, &|visit| {
        probes::run(visit, &urls, &user)
    });
    // An inspection would wait for a silent server once more.
    let all_answer = survey.with_role(Role::Primary).all(|it| it.facts.is_ok());
    let mut evidence = Evidence {
        survey: &survey,
        probes: &probes,
        user: &user,
        urls: &public_urls(&args.server)?,
        acl_obstacle,
        inspected_pause: all_answer.then(|| Pause::current(&mutex)).flatten(),
        test_lock: TestLock::Untried,
    };
    let Some(first) = evidence.primaries().find(|it| it.probe().is_some()) else {
        // A further connection that fails has the exit code of a first one, as at `maxclients`.
        connect_quietly(&args.server)?;
        let why = evidence.primaries().find_map(Host::failure).map_or("", |it| &it.message);
        let finding = Finding::blocks(format!("it stopped answering: {why}"));
        return print(&[Row::general("server", finding)]);
    };
    let mut rows = Vec::new();
    if checks::allows_test_lock(evidence) {
        (evidence.test_lock, rows) = test_lock::run(&args.server, first)?;
    }
    if evidence.is_quorum() {
        rows.extend(test_lock::at_voters(&args.server, evidence)?);
    }
    let checked = checks::all(evidence);
    rows.extend(checked.iter().cloned());
    // Print only now that the test lock is released, because a broken pipe exits the process.
    report::print(args, &rows, |row| trial::objection(evidence, row, &checked))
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
