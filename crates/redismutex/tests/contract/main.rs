//! The behaviour that all setups share. Each test is written once, and runs on every setup through
//! both the async and the blocking API.

#![allow(clippy::unwrap_used, reason = "a test ends where something is missing")]

#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../support/any_api.rs"]
mod any_api;
mod bad_input;
mod by_token;
mod client_costs;
mod details;
mod fence;
mod flight;
mod inspection;
mod lease;
mod limits;
mod min_hold;
mod queue;
mod runtimes;
mod setting;
mod setups;
mod several_keys;
mod shares;

use any_api::Kind;
use setting::Setting;
use setups::Setup;

/// Makes a test of every behaviour for every setup, through both APIs.
///
/// A behaviour with a reason in brackets does not apply to a quorum, and is ignored there. The
/// behaviours after `timed` have an expiry as their subject, so `cargo xtask slow stress` does not
/// stop them.
macro_rules! contract {
    (@at $module:ident, $topology:ident, $setup:expr; $(
        $area:ident { $($behaviours:tt)* } $(timed: { $($timed:tt)* })?;
    )+) => {
        mod $module {
            #[allow(unused_imports, reason = "not every setup has a flavour")]
            use {crate::setups::Setup, redismutex_testkit::Flavor};
            pub(crate) const SETUP: Setup = $setup;
            $(mod $area {
                contract!(@tests $topology, $module, $area; $($behaviours)*);
                $(mod timed {
                    contract!(@tests $topology, $module, $area; $($timed)*);
                })?
            })+
        }
    };
    (@tests $topology:ident, $module:ident, $area:ident; $($name:ident $([$why:literal])?),*) => {
        $(contract!(@test $topology $($why)?; #[test] fn $name() {
            crate::on_each_api(crate::$module::SETUP, stringify!($name), crate::$area::$name);
        });)*
    };
    (@test quorum $why:literal; $test:item) => {
        #[ignore = $why]
        $test
    };
    (@test $topology:ident $($why:literal)?; $test:item) => { $test };
    ($($areas:tt)+) => {
        // `cargo xtask test` gives this one Valkey 9.1.
        contract!(@at one_server, single, Setup::One(Flavor::Any); $($areas)+);
        contract!(@at redis_7_0, single, Setup::One(Flavor::Redis70); $($areas)+);
        contract!(@at redis_6_2, single, Setup::One(Flavor::Redis62); $($areas)+);
        contract!(@at sentinel, replicated, Setup::Sentinel; $($areas)+);
        contract!(@at cluster, replicated, Setup::Cluster; $($areas)+);
        contract!(@at quorum_of_three, quorum, Setup::Quorum { voters: 3, dead: 0 }; $($areas)+);
        contract!(@at quorum_of_three_with_one_dead, quorum, Setup::Quorum { voters: 3, dead: 1 };
            $($areas)+);
        contract!(@at quorum_of_four, quorum, Setup::Quorum { voters: 4, dead: 0 }; $($areas)+);
    };
}

/// Tries a behaviour through each API, on threads and a runtime of its own.
fn on_each_api(setup: Setup, name: &str, behaviour: impl AsyncFn(&Setting) + Sync) {
    let behaviour = &behaviour;
    std::thread::scope(|scope| {
        for kind in [Kind::Async, Kind::Blocking] {
            let Some(setting) = Setting::on(setup, kind, name) else { return };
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
    queue {
        one_at_a_time, block_time_zero_tries_once, block_time_is_kept,
        settings_of_one_call_site_are_its_own, many_keys_share_one_connection,
        first_come_first_served ["does not apply: each voter would keep an order of its own"],
        a_try_does_not_overtake_the_queue ["does not apply: there is no queue"],
        the_next_has_it_when_release_returns ["does not apply: waiters poll"]
    };
    lease {
        extend_replaces_and_never_adds, a_shorter_extension_is_not_undone_by_renewal,
        extend_of_what_was_lost_is_refused, release_of_what_was_lost_is_told,
        a_prefix_of_a_token_owns_nothing, dropping_gives_back, lock_is_handed_over_to_one,
        plain_locks_and_ours_exclude_each_other, release_from_another_thread,
        expiry_of_the_url_is_the_default
    } timed: {
        expiry_frees_the_lock_of_the_dead, renewal_outlives_expiry, max_hold_ends_it,
        deleting_the_key_is_a_loss, lost_comes_before_the_next_holder, leak_leaves_it_to_the_expiry
    };
    by_token { only_the_owner_token_extends_and_releases, release_by_token_hands_the_lock_on };
    fence { fences_grow, fences_grow_after_flushall };
    inspection {
        the_record_is_the_plain_token, odd_keys_are_kept_verbatim, release_by_force_hands_on,
        holder_and_waiters_are_seen ["does not apply: there is no queue"]
    };
    bad_input { invalid_keys_are_rejected, another_type_under_the_key };
    shares {
        only_a_quorum_refuses_shares,
        permits_never_exceed_the_limit ["does not apply: there are no shares"],
        the_smallest_limit_counts ["does not apply: there are no shares"],
        light_waiters_do_not_overtake_a_heavy_one ["does not apply: there are no shares"],
        waiters_that_give_up_or_die_block_nobody ["does not apply: there are no shares"],
        readers_enter_together_and_do_not_starve_a_writer ["does not apply: there are no shares"],
        plain_locks_and_shares_exclude_each_other ["does not apply: there are no shares"],
        a_downgrade_admits_readers_and_no_writer ["does not apply: there are no shares"]
    } timed: {
        each_share_has_its_own_lease ["does not apply: there are no shares"],
        waiters_do_not_poll_while_shares_are_renewed ["does not apply: there are no shares"]
    };
    several_keys { all_keys_are_taken_or_none };
    min_hold {
        early_release_or_drop_keeps_the_key_for_min_hold,
        refund_lets_a_release_or_drop_free_the_key
    };
    flight { one_caller_computes_for_all };
}
