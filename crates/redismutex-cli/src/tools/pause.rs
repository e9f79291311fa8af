//! `redismutex pause`: shows, proves, ends or sets the failover pause of each primary.

use super::confirm::confirm;
use super::json::{JsonRecord, cause_name};
use super::output::Stdout;
use crate::args::PauseArgs;
use crate::exit::{BUSY, Failure, fault_of, print_error};
use crate::report::pause::{JUST_STARTED, SKIPPED, is_skipped};
use crate::server::{connect, deployment, summaries};
use crate::text::{clean, span};
use redismutex::Error;
use redismutex::unstable::pause::{PauseStatus, Primary};
use redismutex_core::protocol::Fault;
use redismutex_core::protocol::failover::PauseCause;
use std::io::{self, IsTerminal as _, Write};
use std::time::{Duration, Instant};

/// The exit code if a pause remains, or the requested change was not made.
const NOT_DONE: u8 = BUSY;
/// INFO gives the uptime in whole seconds, so two ends of one wait can differ by this much.
const UPTIME_PRECISION: Duration = Duration::from_secs(2);
const LISTED_SLOTS: usize = 10;
/// How long the Sentinels may still name the former primary after a failover.
const SENTINEL_TIMEOUT: Duration = Duration::from_secs(15);
const SENTINEL_POLL_INTERVAL: Duration = Duration::from_millis(250);

const RISK: &str = "ending the pause is safe only if every holder from before the failover or \
                    restart has stopped: otherwise two clients may hold the same lock. If you \
                    are preparing this server to replace another, by a switch of DNS or IP, do \
                    not end it: clients would not pause at that switch";

/// The pause of one primary, or why it could not be read.
type Reading = Result<PauseStatus, Error>;

/// The primaries that have answered, and the exit code for those that have not.
struct Survey<'a> {
    answers: Vec<(&'a Primary, PauseStatus)>,
    failure: Option<u8>,
    /// Whether the URL has `after_failover=grant_at_once`.
    is_skipped: bool,
}

impl<'a> Survey<'a> {
    fn of(primaries: &'a [Primary], readings: Vec<Reading>, is_skipped: bool) -> Self {
        let mut survey = Self { answers: Vec::new(), failure: None, is_skipped };
        primaries.iter().zip(readings).for_each(|(primary, status)| survey.add(primary, status));
        survey
    }

    /// Reports an error at once, so that one dead server does not hide the others.
    fn add(&mut self, primary: &'a Primary, status: Reading) {
        match status.map_err(Failure::from) {
            Ok(status) => self.answers.push((primary, status)),
            Err(Failure { code, message, .. }) => {
                let message = format!("{}: {message}", primary.address());
                self.failure = Some(Failure::new(code, message).report());
                // The refusal that hides the pause also makes clients fall back.
                if let Some(wait) = fallback_wait(primary) {
                    print_error(&format!("{}: {wait}", primary.address()));
                }
            }
        }
    }

    /// Applies `change` to each primary and reads it again. Returns whether all accepted it.
    fn change(&mut self, change: impl Fn(&Primary, &PauseStatus) -> Result<bool, Error>) -> bool {
        let mut is_done = true;
        for (primary, seen) in std::mem::take(&mut self.answers) {
            let changed = change(primary, &seen).map(|is_accepted| is_done &= is_accepted);
            self.add(primary, changed.and_then(|()| primary.status()));
        }
        is_done
    }

    fn pauses(&self) -> bool {
        self.answers.iter().any(|(_, status)| status.pauses())
    }

    /// Whether a server waits because it is young. No message then suggests `--end`, whose record
    /// would hide a later move of the address to that server.
    fn has_young_server(&self) -> bool {
        self.answers.iter().any(|(_, status)| status.is_young)
    }

    /// The last line of the report on `count` primaries.
    fn verdict(&self, count: usize) -> String {
        let paused = self.answers.iter().filter(|(_, status)| status.pauses()).count();
        let read = self.answers.len();
        let verdict = match paused {
            0 => format!("no pause on any of {read} servers"),
            _ => format!("new locks are paused on {paused} of {read} servers"),
        };
        match count - read {
            0 => verdict,
            unread => format!("{verdict}; {unread} more could not be read"),
        }
    }

    fn write(&self, out: &mut dyn Write, as_json: bool) -> io::Result<()> {
        self.answers.iter().try_for_each(|(primary, status)| match as_json {
            true => JsonRecord::pause(primary.address(), status).write(out),
            false => describe(out, primary, status, self.is_skipped),
        })
    }
}

/// Finds the primaries and reads each. Asks again while the Sentinels name a former primary.
fn read(args: &PauseArgs) -> Result<(Vec<Primary>, Vec<Reading>), Failure> {
    let longest_lease = deployment(&args.server)?.longest_lease;
    let has_sentinel =
        summaries(&args.server)?.iter().any(|it| it.address.contains("+sentinel://"));
    let deadline = Instant::now() + SENTINEL_TIMEOUT;
    let should_retry =
        |fault: &Fault| has_sentinel && Instant::now() < deadline && fault.is_from_replica();
    let read = |primary: &Primary| {
        if args.prove {
            primary.prove()?;
        }
        primary.status()
    };
    loop {
        match connect(&args.server).and_then(|mutex| Ok(Primary::all(&mutex, longest_lease)?)) {
            Ok(primaries) => {
                let readings: Vec<_> = primaries.iter().map(read).collect();
                let errors = readings.iter().filter_map(|reading| reading.as_ref().err());
                if !errors.filter_map(fault_of).any(should_retry) {
                    return Ok((primaries, readings));
                }
            }
            Err(failure) if failure.fault.as_ref().is_some_and(should_retry) => {}
            Err(failure) => return Err(failure),
        }
        std::thread::sleep(SENTINEL_POLL_INTERVAL);
    }
}

pub(crate) fn run(args: &PauseArgs) -> Result<u8, Failure> {
    let (primaries, readings) = read(args)?;
    let mut survey = Survey::of(&primaries, readings, is_skipped(&args.server));
    let outcome = match args.set_length {
        Some(length) => set_length(&mut survey, length, args.yes)?,
        None if args.end => end(&mut survey, args.yes)?,
        None if args.prove => proved(&survey),
        None if survey.pauses() => Err(String::new()),
        None => Ok(String::new()),
    };
    let code = survey.failure.unwrap_or(if outcome.is_ok() { 0 } else { NOT_DONE });
    // The exit code is the answer, so it must not depend on whether the output is read.
    let mut text = Vec::new();
    survey.write(&mut text, args.json)?;
    let has_action = args.prove || args.end || args.set_length.is_some();
    // A script may count the lines of the servers.
    let is_for_person = !args.json && io::stdout().is_terminal();
    if !has_action && is_for_person && survey.answers.len() > 1 {
        writeln!(text, "{}", survey.verdict(primaries.len()))?;
    }
    match &outcome {
        Ok(note) if !note.is_empty() && code == 0 && !args.json => writeln!(text, "{note}")?,
        _ => {}
    }
    if code == 0 {
        Stdout::new().write_all(&text)?;
    } else {
        let _ = io::stdout().write_all(&text);
    }
    match outcome {
        Err(why) if !why.is_empty() => Err(Failure::new(code, why)),
        _ => Ok(code),
    }
}

/// The closing sentence of an action, as an error if the action did not have its effect.
type Outcome = Result<String, String>;

fn proved(survey: &Survey<'_>) -> Outcome {
    if !survey.pauses() {
        return Ok("no pause: a former primary may be restarted now".into());
    }
    let why = match survey.answers.iter().any(|(_, status)| status.is_provable) {
        true => {
            "no proof that the failover lost no writes, so new locks stay paused; hint: after a \
             crash or a plain SENTINEL FAILOVER, wait. After a planned failover, do not restart \
             the former primary yet, and try again: it must follow the new one without a full \
             resync, and answer this user. With acknowledged_by, that many replicas must do so"
        }
        false if survey.has_young_server() => {
            "no proof can end the wait for a server that has just started; hint: wait"
        }
        false => {
            "no proof can end this pause, because Redis has no record of a former primary to \
             compare with; hint: wait until it is over"
        }
    };
    Err(match survey.is_skipped {
        true => format!("{SKIPPED}. For other clients, {why}"),
        false => why.into(),
    })
}

/// Shows the servers and asks `question`. Returns false if the user declines.
fn agrees(survey: &mut Survey<'_>, risk: &str, question: &str) -> Result<bool, Failure> {
    survey.write(&mut io::stderr(), false)?;
    let agrees = !survey.answers.is_empty() && confirm(risk, question)?;
    if !agrees {
        survey.answers.clear();
    }
    Ok(agrees)
}

fn end(survey: &mut Survey<'_>, is_confirmed: bool) -> Result<Outcome, Failure> {
    let (risk, question, done) = match survey.pauses() {
        true => (RISK.into(), "End it?", "the pause is ended: new locks can be acquired"),
        false => (
            format!("no pause is known, but a client from before a restart may begin one; {RISK}"),
            "Prevent it?",
            "no pause was running. Past restarts and failovers are now marked as handled, and \
             future ones still pause new locks",
        ),
    };
    if !is_confirmed && !agrees(survey, &risk, question)? {
        return Ok(Err("nothing was changed".into()));
    }
    Ok(match survey.change(Primary::end_pause) && !survey.pauses() {
        true => Ok(done.into()),
        false => Err("a server has changed meanwhile, and may pause again: check it, and repeat \
                      the command"
            .into()),
    })
}

fn set_length(
    survey: &mut Survey<'_>,
    length: Duration,
    is_confirmed: bool,
) -> Result<Outcome, Failure> {
    if survey.has_young_server() {
        let why = "nothing was changed, because a server has just started: repeat the command when \
                   that wait is over. Its length is the URL's longest_lease, not the stored one";
        return Ok(Err(why.into()));
    }
    if survey.pauses() {
        let why = "nothing was changed, because a new length would change the present pause; \
                   hint: repeat the command when it is over";
        return Ok(Err(why.into()));
    }
    let mut answers = survey.answers.iter();
    let raises = answers.any(|(primary, seen)| length > seen.length.unwrap_or(primary.declared()));
    let risk =
        format!("after each crash or restart, no new lock can be acquired for {}", span(length));
    if raises && !is_confirmed && !agrees(survey, &risk, "Raise the length?")? {
        return Ok(Err("nothing was changed".into()));
    }
    Ok(store_length(survey, length))
}

fn store_length(survey: &mut Survey<'_>, length: Duration) -> Outcome {
    if !survey.change(|primary, seen| primary.set_length(seen, length)) {
        return Err(
            "a pause prevented the change for a server or a slot; hint: repeat the command when \
             it is over"
                .into(),
        );
    }
    Ok(format!(
        "a pause now lasts {}, so it does not protect locks with a longer expiry. Clients that \
         declare more raise it again; hint: set longest_lease in all of them",
        span(length)
    ))
}

/// Scripts compare the lines `cause` and `length`, so an explanation goes into a line `note`. They
/// also search for "no pause", which only the server's state may say.
fn describe(
    out: &mut dyn Write,
    primary: &Primary,
    status: &PauseStatus,
    is_skipped: bool,
) -> io::Result<()> {
    let address = primary.address();
    let left = span(status.left);
    let state = match status {
        _ if status.left.is_zero() => "no pause".into(),
        PauseStatus { waits_for_replicas: true, .. } => waits_for_replicas(status.left),
        PauseStatus { is_pending: true, is_young: true, .. } => {
            format!("the next acquire meets a pause of up to {left}")
        }
        PauseStatus { is_pending: true, .. } => {
            format!(
                "the next acquire meets a pause of up to {left}: the replication id has changed"
            )
        }
        _ => format!("new locks are paused for {left} more"),
    };
    writeln!(out, "{address}: {state}")?;
    if !status.left.is_zero() {
        let remark = match status.cause {
            _ if status.is_young => &format!(": {JUST_STARTED}"),
            _ if status.is_provable => "; --prove ends it if nothing was lost",
            // A slot that arrives brings another replication id too.
            Some(PauseCause::Restart | PauseCause::Failover) if primary.is_in_cluster() => {
                ", or a slot move"
            }
            _ => "",
        };
        writeln!(out, "  cause   {}{remark}", cause_name(status))?;
        if status.is_provable && !status.is_young {
            writeln!(out, "  note    --prove needs a planned failover whose former primary runs")?;
        }
        if status.cause == Some(PauseCause::Restart)
            && primary.has_short_pause()
            && !status.is_short
        {
            writeln!(out, "  note    or a failover, which looks like a restart to this URL")?;
        }
    }
    if let Some(kind) = pause_kind(primary, status) {
        writeln!(out, "  kind    {kind}")?;
    }
    if status.is_young {
        let age = span(primary.declared());
        writeln!(
            out,
            "  kind    young: only clients with that setting wait, until the server has run for {age}"
        )?;
    }
    let setter = status.setter.as_deref().map_or("unknown".into(), clean);
    match status.length {
        Some(length) => {
            writeln!(out, "  length  {} for a full pause, set by {setter}", span(length))?;
        }
        None => writeln!(out, "  length  not stored yet")?,
    }
    if status.length.is_none() && !is_skipped {
        writeln!(
            out,
            "  note    a restart may have lost the length, and locks too. If a client with this \
             URL notices one, it can pause new locks for {} or longer: see `redismutex doctor`",
            span(primary.declared())
        )?;
    }
    for text in mixed_settings(primary, status) {
        writeln!(out, "  mix     {text}")?;
    }
    for (slot, left) in status.slots.iter().take(LISTED_SLOTS) {
        writeln!(out, "  slot    {slot} has a pause of its own, for {} more", span(*left))?;
    }
    let more = status.slots.len().saturating_sub(LISTED_SLOTS);
    if more > 0 {
        writeln!(out, "  slot    {more} more do: --json lists all")?;
    }
    let is_running = !status.left.is_zero() && !status.is_pending && !status.waits_for_replicas;
    let is_within_pause = |wait| is_running && wait <= status.left + UPTIME_PRECISION;
    // Otherwise the lines above already show a time that is as long.
    if !status.is_young
        && !primary.fallback_wait().is_some_and(is_within_pause)
        && let Some(wait) = fallback_wait(primary)
    {
        writeln!(out, "  wait    {wait}")?;
    }
    if is_skipped && !status.left.is_zero() {
        writeln!(out, "  hint    {SKIPPED}")?;
    } else if is_running && !status.is_young {
        // A server whose clock was set back stays young for each new process.
        writeln!(out, "  hint    wait: the pause ends by itself{}", may_grow(status))?;
    }
    Ok(())
}

/// A restart may have lost the stored length too, so the clients that return set it.
fn may_grow(status: &PauseStatus) -> &'static str {
    match status.cause == Some(PauseCause::Restart) && !status.is_short {
        true => ", but a client with a longer lease can lengthen it",
        false => "",
    }
}

/// Describes the wait that replaces the pause where no script can obey one, while it lasts.
fn fallback_wait(primary: &Primary) -> Option<String> {
    let left = span(primary.fallback_wait()?);
    Some(format!(
        "only clients that may not run Lua scripts, if you have any, wait {left} more: they \
         wait after each start of Redis, even after `pause --end`"
    ))
}

/// Which of its two pauses a single server makes, if this URL accepts the short one.
fn pause_kind(primary: &Primary, status: &PauseStatus) -> Option<&'static str> {
    (primary.has_short_pause() && !status.left.is_zero()).then_some(match status.is_short {
        true => "short: the server has its data, and no client has reported a lost write",
        false => "full: Redis might have lost locks, or a client requires the full pause",
    })
}

/// The message for a pause of `length` that has not begun, because the primary lacks replicas.
pub(super) fn waits_for_replicas(length: Duration) -> String {
    format!("a pause of {} begins at the next acquire that finds enough replicas", span(length))
}

/// What the server's records say about clients whose settings differ from this URL's.
pub(super) fn mixed_settings(primary: &Primary, status: &PauseStatus) -> Vec<String> {
    let replicas = status.begun_with.map(|replicas| {
        format!(
            "the last pause was begun with acknowledged_by={replicas}, less than this URL's, so a \
             client with this URL may pause again: run `redismutex pause --prove` with it before a \
             planned failover"
        )
    });
    // Without longest_lease in this URL, the stored length may be just another client's expiry.
    let length = status.length.filter(|_| !primary.has_short_pause());
    let length = length.filter(|length| *length > primary.declared()).map(|length| {
        let setter = status.setter.as_deref().map_or("another client".into(), clean);
        format!(
            "{setter} has declared a longest_lease of {}, more than this URL's {}, and every \
             client pauses that long: give that client this setting, then run `redismutex pause \
             --set-length {}`",
            span(length),
            span(primary.declared()),
            primary.declared().as_secs_f64()
        )
    });
    replicas.into_iter().chain(length).collect()
}
