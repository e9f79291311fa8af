//! `redismutex release KEY`. With `--force`, takes a lock away from its holder.

use super::confirm::confirm;
use super::output::Stdout;
use super::table::key_text;
use crate::args::ReleaseArgs;
use crate::exit::{BUSY, Failure, OTHER, UNAVAILABLE, print_error};
use crate::hold::release::{adopt_and_release, signal_holder};
use crate::report::holders::held_by;
use crate::server::{build_with_login, connect, summaries, voter_builders};
use crate::text::quoted;
use redismutex::blocking::RedisMutex;
use redismutex::unstable::is_quorum;
use redismutex::unstable::pause::ignore_pauses;
use redismutex_core::DEFAULT_REPLY_TIMEOUT;
use redismutex_core::external::ForcedRelease;
use redismutex_core::quorum::InspectGoal;
use std::io::{self, IsTerminal as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;

/// The exit code if the lock was free or the user declined.
const NOT_RELEASED: u8 = BUSY;

pub(crate) fn run(args: &ReleaseArgs) -> Result<u8, Failure> {
    let key = args.key.as_bytes();
    if (!args.force || args.value.is_some()) && signal_holder(key, args.value.as_deref())? {
        return Ok(0);
    }
    if !args.force && args.value.is_none() {
        crate::hold::release::check_held()?;
        return crate::hold::release::release_shells_lock(&connect(&args.server)?, key);
    }
    let mutex = connect(&args.server)?;
    if let Some(value) = &args.value {
        return crate::hold::release::release_by_token(&mutex, key, value);
    }
    let votes = stray_votes(args, &mutex)?;
    if !votes.is_empty() {
        return remove_votes(args, votes);
    }
    let name = key_text(key);
    let mut out = Stdout::new();
    let mut refused = None;
    // The loop repeats if the lock gets a new holder while the user is confirming.
    loop {
        let inspection = mutex.inspect(key)?;
        // Several shares have one value under the key, so releasing that value releases them all.
        let Some((owner, holder)) = held_by(&inspection).zip(inspection.holder) else { break };
        if refused.as_ref() == Some(&holder.value) {
            return Err(Failure::new(
                UNAVAILABLE,
                format!("could not release lock {}: {}", quoted(key), ForcedRelease::STILL_HELD),
            ));
        }
        if refused.is_some() {
            writeln!(out, "{name} has changed hands meanwhile")?;
            out.flush()?;
        }
        let situation = format!(
            "{name} is held by {owner}, which may still be working, or may have ended and left the \
             lock, as --min-hold does"
        );
        if !args.yes && !confirm(&situation, "Take it away?")? {
            writeln!(out, "{name} stays with {owner}")?;
            return Ok(NOT_RELEASED);
        }
        if release_token(&mutex, key, &holder.value)? {
            if is_quorum(&mutex) {
                remove_votes_for(args, &holder.value)?;
            }
            writeln!(out, "released {name}, held by {owner}")?;
            // Without --yes, the prompt has said so. Cron would mail this line.
            if args.yes && io::stderr().is_terminal() {
                out.flush()?;
                let key = quoted(key);
                print_error(&format!(
                    "the holder of lock {key} was not stopped, and might still be working"
                ));
            }
            return Ok(0);
        }
        refused = Some(holder.value);
    }
    let found = if refused.is_none() { "nobody holds" } else { "by now nobody holds" };
    writeln!(out, "{found} {name}")?;
    Ok(NOT_RELEASED)
}

/// Releases the lock if it has the value `token`. Returns whether it had.
fn release_token(mutex: &RedisMutex, key: &[u8], token: &str) -> Result<bool, Failure> {
    // An empty value cannot be an owner token.
    let is_released = !token.is_empty() && adopt_and_release(mutex, key, token)?;
    // A value that is not UTF-8 was decoded lossily, so it would never match.
    if !is_released && (token.is_empty() || token.contains(char::REPLACEMENT_CHARACTER)) {
        let message = format!(
            "could not release lock {}: its value is not an owner token; hint: if it really is a \
             lock, delete it with DEL",
            quoted(key)
        );
        return Err(Failure::new(OTHER, message));
    }
    Ok(is_released)
}

/// The lock as one server of a quorum has it.
struct Vote {
    voter: RedisMutex,
    token: String,
    owner: String,
}

impl Vote {
    /// `None` also if the server does not answer, because a quorum works without a minority.
    fn read(voter: RedisMutex, key: &[u8]) -> Option<Self> {
        let inspection = voter.inspect(key).ok()?;
        let owner = held_by(&inspection)?;
        Some(Self { voter, token: inspection.holder?.value, owner })
    }
}

/// The votes for a lock on whose holder no majority agrees. A release through the quorum would
/// miss them, because it ends when a majority has denied the token.
fn stray_votes(args: &ReleaseArgs, mutex: &RedisMutex) -> Result<Vec<Vote>, Failure> {
    let key = args.key.as_bytes();
    let has_holder =
        || mutex.inspect_for(key, InspectGoal::Agreement).is_ok_and(|seen| seen.holder.is_some());
    if !is_quorum(mutex) || has_holder() {
        return Ok(Vec::new());
    }
    // Without a majority, the votes may be those of a holder that cannot be released as a whole.
    mutex.inspect(key)?;
    votes_of(args)
}

/// The votes for the lock at the servers of a quorum that answer.
fn votes_of(args: &ReleaseArgs) -> Result<Vec<Vote>, Failure> {
    let key = args.key.as_bytes();
    let mut votes = Vec::new();
    for voter in voter_builders(&args.server)? {
        let voter = build_with_login(voter, &args.server)?;
        // As the client of a single server, it would record a pause by that server's rules.
        ignore_pauses(&voter);
        votes.extend(Vote::read(voter, key));
    }
    Ok(votes)
}

/// Gives each server its whole `reply_timeout`. A release through the quorum gives up on an
/// outvoted server after about a second of silence, and the vote there may never expire.
fn remove_votes_for(args: &ReleaseArgs, token: &str) -> Result<(), Failure> {
    for vote in votes_of(args)?.iter().filter(|vote| vote.token == token) {
        // A majority has released the lock, so a failure here changes no result.
        let _ = adopt_and_release(&vote.voter, args.key.as_bytes(), token);
    }
    Ok(())
}

/// Removes those of `votes` that are still there after `reply_timeout`. By then, an acquire that
/// was under way has been decided, and has taken its votes back if it has lost.
fn remove_votes(args: &ReleaseArgs, mut votes: Vec<Vote>) -> Result<u8, Failure> {
    let key = args.key.as_bytes();
    let mut out = Stdout::new();
    let name = key_text(key);
    let urls = summaries(&args.server)?;
    let timeout = urls.iter().filter_map(|url| url.deployment.reply_timeout).max();
    std::thread::sleep(timeout.unwrap_or(DEFAULT_REPLY_TIMEOUT));
    votes.retain(|it| Vote::read(it.voter.clone(), key).is_some_and(|now| now.token == it.token));

    let shown = |vote: &Vote| format!("the vote of {} for {}", vote.voter.address(), vote.owner);
    if !votes.is_empty() && !args.yes {
        let all = votes.iter().map(shown).collect::<Vec<_>>().join(", and ");
        if !confirm(&format!("{name} has {all}, which may still be working"), "Take it away?")? {
            writeln!(out, "{name} keeps {all}")?;
            return Ok(NOT_RELEASED);
        }
    }
    // Every server is tried before anything is printed, because a broken pipe exits the process.
    let results: Vec<_> = votes.iter().map(|it| release_token(&it.voter, key, &it.token)).collect();
    let mut code = NOT_RELEASED;
    let mut failure = None;
    for (vote, result) in votes.iter().zip(results) {
        match result {
            Ok(true) => {
                writeln!(out, "released {name}: removed {}", shown(vote))?;
                code = 0;
            }
            Ok(false) => {}
            Err(Failure { code, message, .. }) => {
                failure = Some(Failure::new(code, format!("{} stays: {message}", shown(vote))));
            }
        }
    }
    if code == NOT_RELEASED && failure.is_none() {
        writeln!(out, "the votes for {name} have changed meanwhile: nothing was released")?;
    }
    failure.map_or(Ok(code), Err)
}
