//! Events that replace no running primary. Through each, a holder must keep its lock. Another
//! process tries a free lock every second, and must get it.

use super::{LEASE, plan};
use crate::cases::scenes::both;
use crate::cases::scenes::restarts::{KEY, OTHER, finish};
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::mutant::Mutant;
use crate::run::{Outcome, play};
use crate::time::{Nanos, SECOND, ms};
use crate::world::World;
use crate::world::splits::Split;
use std::ops::Range;
use std::time::Duration;

/// For how long the clients go on. Silent replicas are dropped meanwhile.
const LENGTH: Nanos = 75 * SECOND;
/// Longer than a scene.
const FOR_GOOD: Nanos = 100 * SECOND;

/// The seconds since the event began, and the change to the world at that time.
type Step = (u64, fn(&mut World));

struct Event {
    name: &'static str,
    replicas: usize,
    steps: &'static [Step],
    /// In these seconds a try may fail.
    stop: Range<u64>,
    /// The most questions that one process may ask.
    questions: u64,
}

const fn event(name: &'static str, replicas: usize, steps: &'static [Step]) -> Event {
    Event { name, replicas, steps, stop: 0..0, questions: LENGTH / SECOND / 5 + 1 }
}

const EVENTS: &[Event] = &[
    Event { questions: 0, ..event("DNS fails", 2, &[(0, lose_dns)]) },
    event("one of two replicas closes its link", 2, &[(0, |it| close(it, &[2]))]),
    event("both replicas close their links", 2, &[(0, |it| close(it, &[1, 2]))]),
    event("the only replica closes its link", 1, &[(0, |it| close(it, &[1]))]),
    event(
        "the only replica restarts in a DNS outage",
        1,
        &[(0, lose_dns), (1, |it| close(it, &[1]))],
    ),
    event(
        "both replicas restart in a DNS outage",
        2,
        &[(0, lose_dns), (1, |it| close(it, &[1, 2]))],
    ),
    event(
        "one of two is silent in a DNS outage",
        2,
        &[(0, lose_dns), (1, |it| mute(it, &[2], 99))],
    ),
    event("a silent scale-down from three to one", 3, &[(0, |it| mute(it, &[2, 3], 99))]),
    event("the only replica is silent", 1, &[(0, |it| mute(it, &[1], 99))]),
    event("two vanish in turn", 2, &[(0, |it| mute(it, &[1], 10)), (11, |it| mute(it, &[2], 10))]),
    event("new connections reach a replica", 2, &[(0, lead_to_replica), (1, |it| close(it, &[2]))]),
    Event { stop: 1..6, ..event("both are silent for 5 s", 2, &[(0, |it| mute(it, &[1, 2], 5))]) },
];

/// The name of each crash, and for how long the lock has been held by then.
const CRASHES: [(&str, Duration); 3] = [
    ("a crash while a replica is missing", ms(14_000)),
    ("such a crash before the first renewal", ms(1_000)),
    ("such a crash after the first renewal", ms(3_000)),
];

/// Plays each event, and returns its name and its outcome.
pub fn play_ordinary_events(
    mutant: Option<&'static Mutant>,
) -> impl Iterator<Item = (&'static str, Outcome)> {
    let events = EVENTS.iter().map(move |event| {
        (event.name, play(plan(event.replicas, mutant), |workers| goes_on(workers, event)))
    });
    let crashes = CRASHES.iter().map(move |&(name, after)| {
        (name, play(plan(2, mutant), |workers| crashes(workers, after)))
    });
    events.chain(crashes)
}

fn lose_dns(world: &mut World) {
    world.look_ups_fail_until = world.now + FOR_GOOD;
}

fn lead_to_replica(world: &mut World) {
    world.stale_address_until = world.now + FOR_GOOD;
}

fn close(world: &mut World, replicas: &[usize]) {
    world.begin_split(Split { resets_links: true, ..world.split_of(replicas, FOR_GOOD) });
}

fn mute(world: &mut World, replicas: &[usize], seconds: u64) {
    let split = world.split_of(replicas, seconds * SECOND);
    world.begin_split(Split { spares_clients: true, ..split });
}

async fn goes_on(workers: [Worker; 3], event: &Event) {
    let [holder, other, _] = &workers;
    let held = holder.acquires_for(LEASE, "holder", LEASE).await;
    other.tries(OTHER).await;
    // The first renewal opens the second connection.
    pause(&holder.env, LEASE).await;
    let begun = holder.true_time();
    let happens = async {
        for (seconds, step) in event.steps {
            holder.sleeps_until(begun + seconds * SECOND).await;
            holder.with(step);
        }
    };
    let tries = async {
        while other.true_time() < begun + LENGTH {
            let may_fail = event.stop.contains(&((other.true_time() - begun) / SECOND));
            other.reports_stop_unless(
                other.tries(OTHER).await || may_fail,
                "a free lock was refused",
            );
            pause(&other.env, ms(1_000)).await;
        }
    };
    both(happens, tries).await;
    holder.reports_stop_unless(holder.relies_on(held.as_ref()), "the holder has lost its lock");
    let questions = holder.with(|world| world.tally.questions);
    holder.reports_stop_unless(
        questions <= 2 * event.questions,
        &format!("{questions} questions were asked"),
    );
    holder.releases(held).await;
    finish(&workers, None).await;
}

/// The primary dies and tells nobody, so that a question may find its successor before a request
/// has found it dead.
async fn crashes(workers: [Worker; 3], after: Duration) {
    let [holder, other, _] = &workers;
    let held = holder.acquires_for(LEASE, "holder", LEASE).await;
    holder.with(|world| world.servers[2].follows = None);
    pause(&holder.env, after).await;
    holder.with(|world| {
        world.wires_of(holder.env.process).into_iter().for_each(|wire| world.lose_all(wire));
        world.server_mut().down_until = Nanos::MAX;
        world.promote(1);
    });
    other.releases(other.takes(KEY, LEASE, LEASE * 4).await).await;
    holder.reports_stop_unless(holder.relies_on(held.as_ref()), "the holder has lost its lock");
    holder.releases(held).await;
    finish(&workers, None).await;
}
