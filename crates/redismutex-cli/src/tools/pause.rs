//! `redismutex pause`: shows, proves, ends or sets the failover pause of each primary. It also
//! shows and ends the stop of a primary that is cut off from its replicas.

use super::confirm::confirm;
use super::json::{JsonRecord, cause_name};
use super::other_databases::OtherDatabases;
use super::output::Stdout;
use super::survey::facts::Facts;
use super::survey::readiness::{Readiness, at_server, readiness};
use super::survey::{Node, Survey, can_stop, opens_keys_early};
use crate::args::PauseArgs;
use crate::exit::{BUSY, Failure, OTHER, fault_of, print_error, without_hint};
use crate::report::pause::{JUST_STARTED, Pause, SHORTER_WAIT, SKIPPED};
use crate::server::{connect, is_pause_skipped, summaries};
use crate::text::{clean, span};
use redismutex::Error;
use redismutex::unstable::TopologyKind;
use redismutex::unstable::pause::{PauseStatus, Primary};
use redismutex_core::DEFAULT_EXPIRY;
use redismutex_core::protocol::Fault;
use redismutex_core::protocol::failover::promotion::ADDRESS_MOVE;
use redismutex_core::protocol::failover::reading::ListedReplicas;
use redismutex_core::protocol::failover::{ERA, PauseCause};
use std::io::{self, Write};
use std::time::{Duration, Instant};

/// The exit code if a pause or a stop remains, or the requested change was not made.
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
const STOP_RISK: &str = "ending a stop affects all databases, and is safe only if no replica has \
                         been or will be promoted: otherwise two primaries may grant the same lock";

/// The pause of one primary.
struct Answer {
    /// The index of the primary in the survey.
    node: usize,
    primary: Primary,
    status: PauseStatus,
}

/// The primaries that have answered, and the exit code for those that have not.
struct Report {
    survey: Survey,
    answers: Vec<Answer>,
    failure: Option<u8>,
    /// Whether the URL has `after_failover=grant_at_once`.
    is_skipped: bool,
}

impl Report {
    fn of(survey: Survey, primaries: Vec<Option<Primary>>, is_skipped: bool) -> Self {
        let mut report = Self { survey, answers: Vec::new(), failure: None, is_skipped };
        primaries.into_iter().enumerate().for_each(|(node, primary)| report.add(node, primary));
        report
    }

    /// Reports an error at once, so that one dead server does not hide the others.
    fn add(&mut self, node: usize, primary: Option<Primary>) {
        let surveyed = &self.survey.nodes[node];
        let address = &surveyed.address;
        if let Some(Failure { code, message, .. }) = failure_at(surveyed) {
            self.failure = Some(Failure::new(*code, at_server(address, message)).report());
            // The refusal that hides the pause also makes clients fall back.
            if let Some(wait) = primary.as_ref().and_then(fallback_wait) {
                print_error(&format!("{address}: {wait}"));
            }
        } else if let Some((primary, facts)) = primary.zip(surveyed.as_primary())
            && let Ok(status) = facts.pause.clone()
        {
            self.answers.push(Answer { node, primary, status });
        }
    }

    /// Reports each primary that lets this user read the pause, but write nothing. "No pause" would
    /// otherwise suggest that this user gets locks there.
    fn check_permission(&mut self) {
        for Answer { primary, .. } in &self.answers {
            // The server notices that the time is no number only after it has checked the ACL.
            let reply = primary.server().command(&[b"SET", ERA, b"-", b"PX", b"-"]);
            if let Err(error) = reply
                && fault_of(&error).is_some_and(Fault::is_acl_denial_of_command)
            {
                let message = format!(
                    "{}: this user can acquire no lock: {}; hint: use the login of your clients, \
                     or see `redismutex doctor` for the missing ACL rules",
                    primary.address(),
                    without_hint(&error)
                );
                self.failure = Some(Failure::new(OTHER, message).report());
            }
        }
    }

    /// The database of the URL that has led to `answer`.
    fn database_of(&self, answer: &Answer) -> u32 {
        self.survey.urls[self.survey.nodes[answer.node].voter].database
    }

    /// Applies `change` to each primary and reads it again. Returns whether all accepted it.
    fn change(&mut self, change: impl Fn(&Primary, &PauseStatus) -> Result<bool, Error>) -> bool {
        let mut is_done = true;
        for Answer { node, primary, status } in std::mem::take(&mut self.answers) {
            let changed = change(&primary, &status).map(|is_accepted| is_done &= is_accepted);
            if let Ok(Facts { primary: Some(facts), .. }) = &mut self.survey.nodes[node].facts {
                facts.pause = changed.and_then(|()| primary.status()).map_err(Failure::from);
                facts.stop = primary.stop().unwrap_or(facts.stop.take());
            }
            self.add(node, Some(primary));
        }
        is_done
    }

    /// What keeps locks from being granted, apart from a pause.
    fn obstacle(&self) -> Option<String> {
        let Readiness::No(obstacle) = readiness(&self.survey) else { return None };
        obstacle.unless_paused()
    }

    fn pauses(&self) -> bool {
        self.answers.iter().any(|it| it.status.pauses())
    }

    /// Only a single server can stop.
    fn stop(&self) -> Option<&Fault> {
        self.survey.nodes[self.answers.first()?.node].stop()
    }

    /// Whether running clients may have stopped, even if the server has no record of that.
    fn may_have_stopped(&self) -> bool {
        let listed = |node: &Node| ListedReplicas::parse(&node.facts.as_ref().ok()?.info);
        let mut replicas = self.survey.nodes.iter().filter_map(listed);
        can_stop(&self.survey.urls) && replicas.any(|it| it.has_backlog && it.live == 0)
    }

    /// Whether a server waits because it is young. No message then suggests `--end`, whose record
    /// would hide a later move of the address to that server.
    fn has_young_server(&self) -> bool {
        self.answers.iter().any(|it| it.status.is_young)
    }

    /// The last line on a terminal.
    fn verdict(&self) -> String {
        let paused = self.answers.iter().filter(|it| it.status.pauses()).count();
        let read = self.answers.len();
        let verdict = match paused {
            0 => format!("no pause on any of {read} servers"),
            _ => format!("new locks are paused on {paused} of {read} servers"),
        };
        match self.survey.nodes.len() - read {
            0 => verdict,
            unread => format!("{verdict}; {unread} more could not be read"),
        }
    }

    fn write(&self, out: &mut dyn Write, as_json: bool) -> io::Result<()> {
        self.answers.iter().try_for_each(|Answer { node, primary, status }| {
            let node = &self.survey.nodes[*node];
            if as_json {
                return JsonRecord::pause(primary.address(), status, node.stop()).write(out);
            }
            if let Some(stop) = node.stop() {
                writeln!(out, "{}\n  hint    {}", stop.facts(), stop.hint().unwrap_or_default())?;
                if !status.pauses() {
                    return Ok(());
                }
            }
            describe(out, primary, status, node, self)
        })
    }
}

/// Why the pause of a primary could not be read.
fn failure_at(node: &Node) -> Option<&Failure> {
    node.facts.as_ref().err().or_else(|| node.as_primary()?.pause.as_ref().err())
}

/// Finds the primaries and reads each. Asks again while the Sentinels name a former primary.
fn read(args: &PauseArgs) -> Result<Report, Failure> {
    let urls = summaries(&args.server)?;
    let has_sentinel = urls.iter().any(|it| it.kind == TopologyKind::Sentinel);
    let deadline = Instant::now() + SENTINEL_TIMEOUT;
    let should_retry = |failure: &Failure| {
        let is_from_replica = failure.fault.as_ref().is_some_and(Fault::is_from_replica);
        has_sentinel && Instant::now() < deadline && is_from_replica
    };
    let prepare = |primary: &Primary| if args.prove { primary.prove() } else { Ok(()) };
    loop {
        match connect(&args.server).map(|mutex| Survey::after(&mutex, &urls, &prepare)) {
            Ok((survey, _)) if survey.nodes.iter().filter_map(failure_at).any(should_retry) => {}
            Ok((survey, primaries)) => {
                return Ok(Report::of(survey, primaries, is_pause_skipped(&args.server)));
            }
            Err(failure) if should_retry(&failure) => {}
            // A voter that refuses the login has the same exit code with and without a majority.
            Err(failure) if failure.fault.as_ref().is_some_and(Fault::includes_auth_failure) => {
                return Err(Failure { code: OTHER, ..failure });
            }
            Err(failure) => return Err(failure),
        }
        std::thread::sleep(SENTINEL_POLL_INTERVAL);
    }
}

pub(crate) fn run(args: &PauseArgs) -> Result<u8, Failure> {
    let mut report = read(args)?;
    // The other actions write, and so meet the refusal themselves.
    if !args.end && args.set_length.is_none() {
        report.check_permission();
    }
    let outcome = match args.set_length {
        Some(length) => set_length(&mut report, length, args.yes)?,
        None if args.end => end(&mut report, args.yes)?,
        None if args.prove => proved(&report),
        None if report.pauses() || report.stop().is_some() => Err(String::new()),
        None => Ok(String::new()),
    };
    let code = report.failure.unwrap_or(if outcome.is_ok() { 0 } else { NOT_DONE });
    // The exit code is the answer, so it must not depend on whether the output is read.
    let mut text = Vec::new();
    report.write(&mut text, args.json)?;
    let has_action = args.prove || args.end || args.set_length.is_some();
    if !has_action && !args.json && report.answers.len() > 1 {
        writeln!(text, "{}", report.verdict())?;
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
    // Hooks wait for a pause or a stop, so another obstacle leaves the exit code alone.
    if let Some(obstacle) = report.obstacle()
        && report.stop().is_none()
    {
        print_error(&obstacle);
    }
    match outcome {
        Err(why) if !why.is_empty() => Err(Failure::new(code, why)),
        _ => Ok(code),
    }
}

/// The closing sentence of an action, as an error if the action did not have its effect.
type Outcome = Result<String, String>;

fn proved(report: &Report) -> Outcome {
    if report.stop().is_some() {
        return Err("no proof can end a stop; hint: bring back a replica".into());
    }
    if !report.pauses() {
        return Ok(match report.obstacle() {
            Some(_) => "no pause".into(),
            None => "no pause: a former primary may be restarted now".into(),
        });
    }
    let why = match report.answers.iter().any(|it| it.status.is_provable) {
        true => {
            "no proof that the failover lost no writes, so new locks stay paused; hint: after a \
             crash or a plain SENTINEL FAILOVER, wait. After a planned failover, do not restart \
             the former primary yet, and try again: it must follow the new one without a full \
             resync, and answer this user. With acknowledged_by, that many replicas must do so"
        }
        false if report.has_young_server() => {
            "no proof can end the wait for a server that has just started; hint: wait"
        }
        false if !report.answers.iter().any(|it| it.primary.fails_over()) => {
            "no proof can end this pause, because a proof needs Sentinel, a cluster or \
             acknowledged_by; hint: wait until it is over"
        }
        false => {
            "no proof can end this pause, because Redis has no record of a former primary to \
             compare with; hint: wait until it is over"
        }
    };
    Err(match report.is_skipped {
        true => format!("{SKIPPED}. For other clients, {why}"),
        false => why.into(),
    })
}

/// Shows the servers and asks `question`. Returns false if the user declines.
fn agrees(report: &mut Report, risk: &str, question: &str) -> Result<bool, Failure> {
    report.write(&mut io::stderr(), false)?;
    let agrees = !report.answers.is_empty() && confirm(risk, question)?;
    if !agrees {
        report.answers.clear();
    }
    Ok(agrees)
}

fn end(report: &mut Report, is_confirmed: bool) -> Result<Outcome, Failure> {
    const ENDED: &str = "the pause is ended";
    let has_paused = report.pauses();
    let has_stopped = report.stop().is_some();
    let (mut risk, question, done) = match has_paused {
        true if has_stopped => (RISK.into(), "End both?", "the pause and the stop are ended"),
        true => (RISK.into(), "End it?", ENDED),
        false if has_stopped => (
            format!("this also prevents the pause of a past failover or restart; {RISK}"),
            "End the stop?",
            "the stop is ended",
        ),
        false => (
            format!("no pause is known, but a client from before a restart may begin one; {RISK}"),
            "Prevent it?",
            "no pause was running. Past restarts and failovers are now marked as handled, and \
             future ones still pause new locks",
        ),
    };
    let is_stop_hidden = !has_stopped && report.may_have_stopped();
    if has_stopped {
        risk = format!("{STOP_RISK}; {risk}");
    } else if is_stop_hidden {
        risk = format!("{risk}. No replica follows, so this also ends any stop; {STOP_RISK}");
    }
    if !is_confirmed && !agrees(report, &risk, question)? {
        return Ok(Err("nothing was changed".into()));
    }
    let mut remark = String::new();
    match report.answers.iter().try_for_each(|it| it.primary.end_stop()) {
        Err(error) if has_stopped => return Err(stop_remains(error, "the stop")),
        // A promoted replica has no replica yet, and its pause must end without the cut record.
        Err(error) => _ = stop_remains(error, "a stop that running clients may remember").report(),
        Ok(()) if is_stop_hidden => remark += ". Any stop of running clients is ended too",
        Ok(()) => {}
    }
    let mut scope = String::new();
    if has_paused || has_stopped || is_stop_hidden {
        let others = OtherDatabases::of(
            report.answers.iter().map(|it| (&it.primary, report.database_of(it))),
        );
        let mut covers_all = !has_paused || others.is_empty();
        if has_stopped || is_stop_hidden {
            let ended = others.end_stop();
            covers_all &= ended.is_all;
            remark.extend(ended.names.map(|names| format!(". Any stop in {names} is ended too")));
        }
        if has_paused {
            others.report_pauses();
        }
        if let Some(first) = report.answers.first().filter(|_| !covers_all) {
            scope = format!(" in database {}", report.database_of(first));
        }
    }
    let is_done = report.change(Primary::end_pause) && !report.pauses() && report.stop().is_none();
    Ok(match is_done {
        true if (has_paused || has_stopped) && report.obstacle().is_none() => {
            Ok(format!("{done}: new locks can be acquired{scope}{remark}"))
        }
        true => Ok(format!("{done}{remark}")),
        false => Err("a server has changed meanwhile, and may pause again: check it, and repeat \
                      the command"
            .into()),
    })
}

/// The failure to write the cut record, which would have ended `stop`.
fn stop_remains(error: Error, stop: &str) -> Failure {
    let why = match fault_of(&error).is_some_and(Fault::is_acl_denial) {
        true => format!(
            "{}; hint: allow this user and all clients ~redismutex:{{0}}:cut, reconnect them, and \
             repeat the command",
            without_hint(&error)
        ),
        false => error.to_string(),
    };
    Failure { message: format!("could not end {stop}: {why}"), ..error.into() }
}

fn set_length(
    report: &mut Report,
    length: Duration,
    is_confirmed: bool,
) -> Result<Outcome, Failure> {
    if report.has_young_server() {
        let why = "nothing was changed, because a server has just started: repeat the command when \
                   that wait is over. It does not depend on the stored length";
        return Ok(Err(why.into()));
    }
    if report.pauses() {
        let why = "nothing was changed, because a new length would change the present pause; \
                   hint: repeat the command when it is over";
        return Ok(Err(why.into()));
    }
    let mut answers = report.answers.iter();
    let raises = answers.any(|it| length > it.status.length.unwrap_or(it.primary.declared()));
    let up_to = if opens_keys_early(&report.survey.urls) { "up to " } else { "" };
    let risk = format!(
        "after each crash or restart, no new lock can be acquired for {up_to}{}",
        span(length)
    );
    if raises && !is_confirmed && !agrees(report, &risk, "Raise the length?")? {
        return Ok(Err("nothing was changed".into()));
    }
    Ok(store_length(report, length))
}

fn store_length(report: &mut Report, length: Duration) -> Outcome {
    if !report.change(|primary, seen| primary.set_length(seen, length)) {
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

/// Writes the state of one primary, and below it the details.
fn describe(
    out: &mut dyn Write,
    primary: &Primary,
    status: &PauseStatus,
    node: &Node,
    report: &Report,
) -> io::Result<()> {
    let is_skipped = report.is_skipped;
    let address = primary.address();
    let pause = Pause::of_status(status);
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
        _ if pause.opens_keys_early() => format!("new locks are paused for up to {left} more"),
        _ => format!("new locks are paused for {left} more"),
    };
    writeln!(out, "{address}: {state}")?;
    if let Some(first_keys) = pause.first_keys() {
        writeln!(out, "  first   {first_keys}")?;
    }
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
        if status.cause == Some(PauseCause::Restart) && !primary.fails_over() {
            writeln!(out, "  note    or a failover, which looks like a restart to this URL")?;
        }
        let is_longer = match status.is_pending && pause.opens_keys_early() {
            // A declared lease can also make the pause longer than the length that is stored.
            true => pause.first_keys_left >= ADDRESS_MOVE,
            false => status.left > status.length.unwrap_or(primary.declared()),
        };
        if is_longer && !status.is_young && !primary.fails_over() {
            writeln!(
                out,
                "  note    {} more than the length, in case this address has just moved here",
                span(ADDRESS_MOVE)
            )?;
        }
        if status.is_pending && !status.is_young && primary.pauses_for_leases() {
            writeln!(
                out,
                "  note    a client with a longer lease makes it longer, as `run` does with its 30s"
            )?;
        }
    }
    let always_pauses = node.settings.always_pauses();
    if status.is_young {
        let rule = match always_pauses {
            true => &format!(
                "clients with after_restart=always_pause wait until the server has run for {}",
                span(primary.declared())
            ),
            false => {
                "each new client waits until the server has run for that client's lease, or for 3s \
                 if it is local and has started empty"
            }
        };
        writeln!(out, "  kind    young: {rule}")?;
    }
    let setter = status.setter.as_deref().map_or("unknown".into(), clean);
    match status.length {
        Some(length) => writeln!(out, "  length  {}, set by {setter}", span(length))?,
        None => writeln!(out, "  length  not stored yet")?,
    }
    let outlasts_first_keys = status.length.is_some_and(|length| length > DEFAULT_EXPIRY);
    if outlasts_first_keys && !status.pauses() && opens_keys_early(&report.survey.urls) {
        writeln!(
            out,
            "  note    keys with shorter leases can open earlier: see `redismutex doctor`"
        )?;
    }
    // A first start looks like a restart without data. At an older server, neither matters.
    let uptime = node.facts.as_ref().ok().and_then(|it| it.number("uptime_in_seconds"));
    let has_just_started = uptime.is_some_and(|it| Duration::from_secs(it) < primary.declared());
    if status.length.is_none() && has_just_started && !is_skipped {
        writeln!(
            out,
            "  note    the server has just started. If that was a restart, a client with this URL \
             that notices it can pause new locks for {} or longer: see `redismutex doctor`",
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
    } else if status.is_young && !always_pauses {
        writeln!(out, "  hint    wait; {SHORTER_WAIT}")?;
    } else if is_running && !status.is_young {
        // A server whose clock was set back stays young for each new process.
        writeln!(out, "  hint    wait: the pause ends by itself{}", may_grow(status))?;
    }
    Ok(())
}

/// A restart may have lost the stored length too, so the clients that return set it.
fn may_grow(status: &PauseStatus) -> &'static str {
    match status.cause == Some(PauseCause::Restart) {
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
    let length = if primary.pauses_for_leases() { None } else { status.length };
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
