//! The stand-in of a lost block, and a `Lock` outside a block.

use redismutex_simulation::{
    Mutant, MutationSite, Outcome, mutants, play_bare_locks, play_stand_ins,
};

type Scenes = fn(Option<&'static Mutant>) -> Vec<(&'static str, Outcome)>;

fn failures(scenes: Scenes, mutant: Option<&'static Mutant>) -> Vec<(&'static str, String)> {
    scenes(mutant).into_iter().filter_map(|(bug, it)| Some((bug, it.verdict?))).collect()
}

#[test]
fn stand_in_keeps_rivals_out_for_as_long_as_its_block_works() {
    assert_eq!(failures(play_stand_ins, None), []);
}

#[test]
fn bare_lock_is_restored_only_if_the_server_has_forgotten_it() {
    assert_eq!(failures(play_bare_locks, None), []);
}

#[test]
fn each_mutant_of_their_scripts_fails_a_scene() {
    for (prefix, scenes) in [("stand-in: ", play_stand_ins as Scenes), ("bare: ", play_bare_locks)]
    {
        let is_script = |it: &&Mutant| matches!(it.place, MutationSite::Script(_));
        for mutant in mutants().filter(is_script).filter(|it| it.name.starts_with(prefix)) {
            assert_ne!(failures(scenes, Some(mutant)), [], "{}", mutant.name);
        }
    }
}
