//! The contract: every behaviour written once, run on each server and through each face.

#![allow(clippy::unwrap_used, reason = "a test ends where something is missing")]

mod bad_input;
mod corners;
mod details;
mod face;
mod fence;
mod flight;
mod lease;
mod limits;
mod looks;
mod min_hold;
mod place;
mod queue;
mod runtimes;
mod several_keys;
mod shares;

use face::{Kind, Setting};
use place::Place;

/// Makes a test of every behaviour for every place, through both APIs. A server that is not on
/// this machine is named in one line, and so is what a place does not promise.
macro_rules! contract {
    ($($area:ident: $($behaviour:ident),+;)+) => {
        contract!(@at one_server, Place::One(Flavor::Any); $($area: $($behaviour),+;)+);
        contract!(@at valkey_9_1, Place::One(Flavor::Valkey91); $($area: $($behaviour),+;)+);
        contract!(@at redis_6_2, Place::One(Flavor::Redis62); $($area: $($behaviour),+;)+);
        contract!(@at sentinel, Place::Sentinel; $($area: $($behaviour),+;)+);
        contract!(@at cluster, Place::Cluster; $($area: $($behaviour),+;)+);
        contract!(@at quorum_of_three, Place::Quorum { voters: 3, dead: 0 };
            $($area: $($behaviour),+;)+);
        contract!(@at quorum_of_three_with_one_dead, Place::Quorum { voters: 3, dead: 1 };
            $($area: $($behaviour),+;)+);
        contract!(@at quorum_of_four, Place::Quorum { voters: 4, dead: 0 };
            $($area: $($behaviour),+;)+);
    };
    (@at $module:ident, $place:expr; $($area:ident: $($behaviour:ident),+;)+) => {
        mod $module {
            #[allow(unused_imports, reason = "not every place has a flavour")]
            use {crate::place::Place, redismutex_testkit::Flavor};
            $($(
                #[test]
                fn $behaviour() {
                    crate::on_each_face($place, stringify!($behaviour), crate::$area::$behaviour);
                }
            )+)+
        }
    };
}

/// Tries a behaviour through each face, on threads and a runtime of its own.
fn on_each_face(place: Place, name: &str, behaviour: impl AsyncFn(&Setting) + Sync) {
    let behaviour = &behaviour;
    std::thread::scope(|scope| {
        for kind in [Kind::Async, Kind::Blocking] {
            let Some(setting) = Setting::on(place, kind, name) else { return };
            let through_it = move || {
                let mut runtime = tokio::runtime::Builder::new_multi_thread();
                let runtime = runtime.worker_threads(2).enable_all().build().unwrap();
                runtime.block_on(behaviour(&setting));
            };
            let thread = std::thread::Builder::new().name(format!("{name} through {kind:?}"));
            let _ = thread.spawn_scoped(scope, through_it).unwrap();
        }
    });
}

contract! {
    queue: one_at_a_time, first_come_first_served, a_try_does_not_overtake_the_queue,
        block_time_zero_tries_once, block_time_is_kept, settings_of_one_call_site_are_its_own,
        the_next_has_it_when_release_returns, many_keys_share_one_connection;
    lease: expiry_frees_the_lock_of_the_dead, renewal_outlives_expiry, max_hold_ends_it,
        extend_replaces_and_never_adds, a_shorter_extension_is_not_undone_by_renewal, extend_of_what_was_lost_is_refused, release_of_what_was_lost_is_told,
        a_prefix_of_a_token_owns_nothing, deleting_the_key_is_a_loss, lost_comes_before_the_next_holder,
        leak_leaves_it_to_the_expiry, dropping_gives_back, plain_locks_and_ours_exclude_each_other,
        lock_is_handed_over_to_one,
        release_from_another_thread;
    fence: fences_grow, fences_grow_after_flushall;
    looks: the_record_is_the_plain_token, odd_keys_are_kept_verbatim, holder_and_waiters_are_seen,
        release_by_force_hands_on;
    bad_input: keys_that_cannot_be, another_type_under_the_key;
    shares: only_a_quorum_refuses_shares, permits_never_exceed_the_limit, the_smallest_limit_counts,
        light_waiters_do_not_overtake_a_heavy_one, waiters_that_give_up_or_die_block_nobody,
        readers_enter_together_and_do_not_starve_a_writer, each_share_has_its_own_lease,
        waiters_do_not_poll_while_shares_are_renewed, plain_locks_and_shares_exclude_each_other,
        a_downgrade_admits_readers_and_no_writer;
    several_keys: all_keys_are_taken_or_none;
    min_hold: early_release_or_drop_keeps_the_key_for_min_hold;
    flight: one_caller_computes_for_all;
}
