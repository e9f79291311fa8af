//! In generated states, `check_era.lua` replies and stores what that of the last release does.

use super::*;
use redismutex_testkit::{Rng, released_script};

const OTHER_ERAS: [&str; 2] = ["redismutex:{1}:era", "redismutex:{2}:era"];
const NONE: &str = "0000000000000000000000000000000000000000";

fn state_count() -> u64 {
    std::env::var("STATES").map_or(20_000, |count| count.parse().unwrap())
}

/// The intended changes since the last release, each as the old text and the new.
const CHANGES: [[&str; 2]; 3] = [
    // No length is padded.
    ["pause.is_padded and '0'", "false and '0'"],
    // A pause keeps its added time after the server has freed its backlog.
    ["if facts.has_predecessor and is_recorded and", "if is_recorded and"],
    [
        "record.history == facts.history and record.state == BEGUN",
        "(record.history == facts.history or is_same_primary) and record.state == BEGUN",
    ],
];

fn released_source() -> String {
    let mut released = released_script("check_era.lua", true);
    for [old, new] in CHANGES {
        assert_eq!(released.matches(old).count(), 1, "{old}");
        released = released.replace(old, new);
    }
    MORE_INFO.to_owned() + &released
}

fn generate(rng: &mut Rng) -> State {
    let id = |rng: &mut Rng| *rng.pick(&[THIS, THIS, PREVIOUS, PREVIOUS, ANCESTOR, UNRELATED]);
    let age = |rng: &mut Rng| *rng.pick(&[-5, 0, 5, 20, 61, 100, 130, 2000]);
    let pause = |rng: &mut Rng| *rng.pick(&[UNCONFIRMED, BEGUN, BEGUN, PRISTINE]);
    let counted = format!("{PREVIOUS},{ANCESTOR},#{}=7;", &PREVIOUS[24..]);
    let ancestors = |rng: &mut Rng| *rng.pick(&["-", ANCESTOR, &counted]);

    let scope = *rng.pick(&["server", "service", "shard", "slot", "slot", "home"]);
    let restarted = format!("{} restarted", id(rng));
    let known = [id(rng), "", "", "unknown", " restarted", &restarted];
    let mut state = State::of(scope).knew(rng.pick::<&str>(&known));
    state = state.followed(rng.pick::<&str>(&["-", "-", "-", "", THIS, PREVIOUS]));
    state = state.arg(1, rng.pick::<&str>(&["7000", "60000", "90000"]));
    if scope == "shard" {
        state = state.more_args(&[&OTHER_ERAS.join(" ")]);
    } else if scope == "slot" || scope == "home" {
        let node = if rng.chance(0.9) { THIS } else { PREVIOUS };
        let lifted = if rng.chance(0.5) { ago(age(rng)) } else { String::new() };
        let ancestors = ancestors(rng).trim_matches('-');
        state = state.more_args(&[node, &ago(age(rng)), pause(rng), ancestors, &lifted]);
    }
    state.has_key = scope != "server" || rng.chance(0.9);
    state.uptime = *rng.pick(&[0, 3, 50, 1000]);
    state.replication.history_before = (*rng.pick(&[NONE, PREVIOUS])).into();
    state.replication.has_backlog = rng.chance(0.5);
    state.replication.received = *rng.pick(&[None, Some(0), Some(500)]);
    state.replication.replicas.extend(rng.chance(0.3).then_some((("replica", 1), 0)));
    if rng.chance(0.02) {
        state.replication.history.clear();
    }

    let (history, since) = (id(rng), age(rng));
    let (run, former) = (*rng.pick(&[RUN, "f2", "-"]), ago(age(rng)));
    let former = if rng.chance(0.4) { format!("f2 {former} {BEGUN}") } else { "- - -".into() };
    let lineage = format!("{} {run} {} failover {former} - 60000 a", id(rng), ancestors(rng));
    let keys = [
        (0.8, ERA, era(history, since, pause(rng))),
        (0.7, LINEAGE, lineage),
        (0.5, INHERITED, format!("{history} {} {} {}", ago(since), ago(age(rng)), pause(rng))),
        (0.5, OTHER_ERAS[0], era(id(rng), age(rng), pause(rng))),
        (0.5, OTHER_ERAS[1], era(id(rng), age(rng), pause(rng))),
        (0.3, "stats", "evicted_keys:3\r\n".into()),
        (0.3, "commandstats", "cmdstat_flushall:calls=1,usec=9\r\n".into()),
    ];
    let keys = keys.into_iter().filter(|key| rng.chance(key.0));
    keys.fold(state, |state, (_, key, value)| state.key(key, value))
}

#[test]
fn generated_states_are_decided_as_in_the_last_release() {
    let mut machine = SimulatedServer::new();
    let (released, current) = (machine.load(&released_source()), machine.load(&current_source()));
    for seed in 0..state_count() {
        let state = generate(&mut Rng::new(seed));
        let (expected, actual) = (state.run(&machine, released), state.run(&machine, current));
        assert!(expected == actual, "{seed}: {state:#?}\nthen: {expected:#?}\nnow: {actual:#?}");
    }
}

/// Adds a dated promotion, the marks of pauses, and a client with `acknowledged_by`.
fn with_marks(mut state: State, rng: &mut Rng) -> State {
    let ages = [0, 5, 20, 61, 100, 130, 2000];
    let mark = |rng: &mut Rng, age| format!("!{}={};", ago(age), rng.below(3));
    let marks: String = ages.into_iter().map(|age| mark(rng, age)).collect();
    let scope = state.args[4].clone();
    if scope == "service" && rng.chance(0.5) {
        state = state.more_args(&[rng.pick::<&str>(&[THIS, THIS, PREVIOUS]), "30000"]);
    } else if scope == "slot" || scope == "home" {
        state = state.arg(9, &marks);
    }
    for (_, lineage) in state.keys.iter_mut().filter(|(key, _)| *key == LINEAGE) {
        *lineage = lineage.replacen(" failover", &format!(",{marks} failover"), 1);
    }
    let replicas = format!("replicas={},{}", 1 + rng.below(2), rng.pick(&[0, 10_000, 500_000]));
    match state.args[2] == "-" {
        true => state,
        false => state.more_args(&[&replicas]),
    }
}

/// A single server that has restarted, perhaps with a short pause of stored format 6.
fn generate_restart(rng: &mut Rng) -> State {
    let restarted = format!("{UNRELATED} restarted");
    let known = ["", THIS, UNRELATED, " restarted", &restarted];
    let mut state = State::of("server").knew(rng.pick::<&str>(&known));
    state = state.arg(1, rng.pick::<&str>(&["2000", "7000", "60000", "90000"]));
    state.uptime = *rng.pick(&[0, 3, 50, 70]);
    if rng.chance(0.7) {
        let since = START - rng.pick(&[1, 5, 100]) * SECOND;
        let longest = *rng.pick(&[2_000, 60_000]);
        let length = *rng.pick(&[3 * SECOND, longest * 1000 - 1, longest * 1000]);
        let history = rng.pick(&[THIS, THIS, UNRELATED]);
        let pause = rng.pick(&[BEGUN, BEGUN, BEGUN, PRISTINE]);
        state = state.key(ERA, format!("{history} {} {since} {longest} {pause}", since + length));
    }
    state
}

#[test]
fn restarts_are_decided_as_in_the_last_release() {
    let mut machine = SimulatedServer::new();
    let (released, current) = (machine.load(&released_source()), machine.load(&current_source()));
    for seed in 0..state_count() / 2 {
        let rng = &mut Rng::new(seed);
        let (state, recorded) = (generate_restart(rng), *rng.pick(&["", "", "recorded"]));
        let state = state.more_args(&["single", "", recorded]);
        let (expected, actual) = (state.run(&machine, released), state.run(&machine, current));
        assert!(expected == actual, "{seed}: {state:#?}\nthen: {expected:#?}\nnow: {actual:#?}");
    }
}

#[test]
fn marks_are_decided_as_in_the_last_release() {
    let mut machine = SimulatedServer::new();
    let (released, current) = (machine.load(&released_source()), machine.load(&current_source()));
    let mut early_pauses = 0;
    for seed in 0..state_count() / 2 {
        let rng = &mut Rng::new(seed);
        let state = with_marks(generate(rng), rng);
        let (expected, actual) = (state.run(&machine, released), state.run(&machine, current));
        assert!(expected == actual, "{seed}: {state:#?}\nthen: {expected:#?}\nnow: {actual:#?}");
        let (reply, keys) = actual;
        // An early pause is reported as unconfirmed, but not stored so.
        let is_stored_as = |state| keys.iter().any(|it| it.starts_with(ERA) && it.contains(state));
        let is_early =
            reply.parts()[4].text().as_deref() == Some(UNCONFIRMED) && is_stored_as(" 1 until");
        early_pauses += u64::from(is_early);
    }
    assert!(early_pauses > state_count() / 500, "only {early_pauses} pauses were early");
}

/// A single server, whose record may have the time for the move of an address, and a padded length.
fn generate_behind_address(rng: &mut Rng) -> State {
    let mut state = generate(rng);
    state.has_key = true;
    for (_, record) in state.keys.iter_mut().filter(|(key, _)| *key == ERA) {
        let mut fields: Vec<_> = record.split(' ').map(String::from).collect();
        let added = rng.pick(&[0, 10 * SECOND]);
        fields[1] = (fields[1].parse::<u64>().unwrap() + added).to_string();
        // The lineage has 60000, so the last is a padded length that has lost its zero.
        fields[3] = (*rng.pick(&["60000", "070000", "70000"])).into();
        *record = fields.join(" ");
    }
    state
}

/// The arguments of a single server's client, which may have `acknowledged_by`.
fn call_behind_address(rng: &mut Rng) -> Vec<String> {
    let longest = *rng.pick(&["7000", "60000", "70000", "90000"]);
    let known = *rng.pick(&["", THIS, PREVIOUS, UNRELATED]);
    let rest: &[&str] = match rng.chance(0.7) {
        true => &["-", "client", "server", "single", "", ""],
        false => &[*rng.pick(&["", THIS]), "client", "service", "replicas=1,10000"],
    };
    [&[longest, known], rest].concat().into_iter().map(String::from).collect()
}

/// The first state in which a second call gets another reply than in a fleet of the last release,
/// if either call runs `source` instead. The released script is unchanged here.
fn difference_in_mixed_fleet(source: &str) -> Option<String> {
    let mut machine = SimulatedServer::new();
    let released = machine.load(&(MORE_INFO.to_owned() + &released_script("check_era.lua", true)));
    let current = machine.load(source);
    for seed in 0..state_count() / 10 {
        let rng = &mut Rng::new(seed);
        let state = State { args: call_behind_address(rng), ..generate_behind_address(rng) };
        let second_args = call_behind_address(rng);
        let second_reply = |first, second| {
            state.run(&machine, first);
            let stored = |key: &'static str| {
                let (value, _) = machine.peek(key.as_bytes())?;
                Some((key, String::from_utf8(value).unwrap()))
            };
            let keys = [ERA, LINEAGE].into_iter().filter_map(stored).collect();
            State { keys, args: second_args.clone(), ..state.clone() }.run(&machine, second).0
        };
        let expected = second_reply(released, released);
        for actual in [second_reply(current, released), second_reply(released, current)] {
            if actual != expected {
                return Some(format!(
                    "{seed}: {state:#?}\n{second_args:?}\n{expected:?}\n{actual:?}"
                ));
            }
        }
    }
    None
}

#[test]
fn each_version_gets_the_same_pause_from_the_records_of_the_other() {
    if let Some(difference) = difference_in_mixed_fleet(&current_source()) {
        panic!("{difference}");
    }
}

#[test]
fn comparison_of_mixed_fleets_finds_a_padded_length_that_is_not_recognized() {
    let source = current_source().replace("if is_padded then", "if false then");
    assert!(difference_in_mixed_fleet(&source).is_some());
}

#[test]
fn unknown_fields_change_no_decision_and_stay_in_their_history() {
    const UNKNOWN: &str = " kind=lost extra=10000";
    let mut machine = SimulatedServer::new();
    let script = machine.load(&current_source());
    let mut kept_in_inherited = 0;
    for seed in 0..state_count() / 4 {
        let rng = &mut Rng::new(seed);
        let plain = with_marks(generate(rng), rng);
        let mut extended = plain.clone();
        for (key, value) in &mut extended.keys {
            if key.ends_with(":era") || *key == INHERITED {
                *value += UNKNOWN;
            }
        }
        let (expected, plain_records) = plain.run(&machine, script);
        let (reply, records) = extended.run(&machine, script);
        assert_eq!(reply, expected, "{seed}: {extended:#?}");
        let known: Vec<_> = records.iter().map(|it| it.replace(UNKNOWN, "")).collect();
        assert_eq!(known, plain_records, "{seed}: {extended:#?}");

        for key in [ERA, INHERITED] {
            let Some((after, _)) = machine.peek(key.as_bytes()) else { continue };
            let history = &after[..THIS.len()];
            let mut before = plain.keys.iter().filter(|it| it.0 == key);
            let is_same_history = before.any(|it| it.1.as_bytes().starts_with(history));
            let has_them = after.ends_with(UNKNOWN.as_bytes());
            assert_eq!(has_them, is_same_history, "{seed}, {key}: {extended:#?}");
        }
        // Only a rewrite gives a generated record an expiry.
        let inherited = machine.peek(INHERITED.as_bytes());
        if inherited.is_some_and(|(it, end)| end.is_some() && it.ends_with(UNKNOWN.as_bytes())) {
            kept_in_inherited += 1;
        }
    }
    assert!(kept_in_inherited > 0, "no call has written `inherited` again");
}
