//! Tries the cures of a row on a copy of the survey, before they are printed.

use super::checks;
use super::cure::{Change, Setting};
use super::finding::{Kind, Row};
use super::host::Evidence;
use crate::tools::survey::facts::{Facts, is_down};
use crate::tools::survey::readiness::{Readiness, at_server, of_voter, readiness};
use crate::tools::survey::{Node, Role, Survey, is_replica_in_quorum};
use redismutex::unstable::UrlSummary;

const DOES_NOT_CURE: &str = "mend the other rows first, and run doctor again";
/// From this part of `maxmemory` on, a server that no longer evicts is about to refuse writes.
const NEARLY_FULL_PERCENT: u64 = 90;

/// The hint that takes the place of the advice of `row`, if that fails its trial. `rows` are all
/// that the checks have found.
pub(super) fn objection(evidence: Evidence<'_>, row: &Row, rows: &[Row]) -> Option<String> {
    let changes = row.cures.iter().map(|cure| &cure.change);
    if changes.clone().all(|it| matches!(it, Change::Acl | Change::Wait)) {
        return None;
    }
    let mut survey = evidence.survey.clone();
    let harm = changes.clone().find_map(|change| apply(change, &mut survey).err());
    let harm = harm.or_else(|| new_obstacle(evidence.survey, &survey));
    if let Some(harm) = harm.or_else(|| unfit_voter(evidence.survey, &survey)) {
        return Some(format!("its cure would stop locks now, so mend this first: {harm}"));
    }
    let after = checks::all(Evidence { survey: &survey, ..evidence });
    let adds_risk = changes.clone().any(|it| matches!(it, Change::Urls { adds_risk: true, .. }));
    (!is_improvement(row, rows, &after, adds_risk)).then(|| DOES_NOT_CURE.into())
}

/// The error says why the server would then refuse all writes.
fn apply(change: &Change, survey: &mut Survey) -> Result<(), String> {
    match change {
        Change::Settings { at, settings } => {
            let node = &mut survey.nodes[*at];
            let Ok(facts) = &mut node.facts else { return Ok(()) };
            settings.iter().for_each(|setting| configure(facts, *setting));
            let refusal = settings.iter().find_map(|(name, _)| refusal_of_writes(facts, name));
            return refusal.map_or(Ok(()), |why| Err(at_server(&node.address, why)));
        }
        Change::SentinelReset { at, replicas } => {
            if let Ok(Facts { sentinel: Some(view), .. }) = &mut survey.nodes[*at].facts {
                view.service
                    .get_or_insert_default()
                    .insert("num-slaves".into(), replicas.to_string());
                view.replicas = Some(Vec::new());
                view.peers.get_or_insert_default().retain(|peer| !is_down(peer));
            }
        }
        Change::Urls { urls, .. } => {
            survey.urls =
                urls.iter().map(|url| UrlSummary::parse(url)).collect::<Result<_, _>>()?;
            for node in &mut survey.nodes {
                node.settings = survey.urls[node.voter].deployment;
            }
        }
        Change::Acl | Change::Wait => {}
    }
    Ok(())
}

fn configure(facts: &mut Facts, (name, value): Setting) {
    match &mut facts.sentinel {
        Some(view) => view.service.get_or_insert_default().insert(name.into(), value.into()),
        None => facts.config.insert(name, value.into()),
    };
}

/// Why a primary with these `facts` refuses writes, now that the setting `name` has changed.
fn refusal_of_writes(facts: &Facts, name: &str) -> Option<&'static str> {
    facts.primary.as_ref()?;
    match name {
        "maxmemory-policy" => {
            let limit = facts.number("maxmemory").filter(|limit| *limit > 0)?;
            let is_full = facts.number("used_memory")? >= limit / 100 * NEARLY_FULL_PERCENT;
            is_full.then_some("it is nearly full, so free memory, or use another server for locks")
        }
        "min-replicas-to-write" | "min-replicas-max-lag" => {
            let needed = facts.config.get("min-replicas-to-write")?.parse().ok()?;
            (facts.reporting_replicas() < needed).then_some("too few replicas follow it")
        }
        _ => None,
    }
}

/// The obstacle to locks in `after`, if it has more causes than in `before`.
fn new_obstacle(before: &Survey, after: &Survey) -> Option<String> {
    let Readiness::No(obstacle) = readiness(after) else { return None };
    let earlier_causes = match readiness(before) {
        Readiness::No(earlier) => earlier.lasting_causes(),
        Readiness::Yes | Readiness::Unknown => 0,
    };
    (obstacle.lasting_causes() > earlier_causes).then(|| obstacle.to_string())
}

/// The fault of a quorum's voter that has to be mended before another gets a greater
/// `acknowledged_by`, as it does in `after`.
fn unfit_voter(before: &Survey, after: &Survey) -> Option<String> {
    let count = |survey: &Survey, voter: usize| survey.urls[voter].deployment.acknowledged_by;
    let is_raised = |voter: &usize| count(after, *voter) > count(before, *voter).max(Some(0));
    let voters = 0..before.urls.len();
    if voters.len() == 1 || !voters.clone().any(|voter| is_raised(&voter)) {
        return None;
    }
    let obstacle = |voter| match of_voter(before, voter) {
        Readiness::No(obstacle) => Some(obstacle.to_string()),
        Readiness::Yes | Readiness::Unknown => None,
    };
    // It may be the replica that would acknowledge, and then has to stop doing so.
    let is_replica = |node: &&Node| {
        node.facts.as_ref().is_err_and(|it| is_replica_in_quorum(&before.urls, node.voter, it))
    };
    if let Some(replica) = before.with_role(Role::Primary).find(is_replica) {
        return obstacle(replica.voter);
    }
    // The first use of the setting pauses a voter, so the others must make a majority.
    let others = voters.clone().filter(|voter| !is_raised(voter));
    let granting = others.clone().filter(|voter| obstacle(*voter).is_none()).count();
    if granting > voters.len() / 2 { None } else { others.into_iter().find_map(obstacle) }
}

/// Whether `row` has gone, and has left behind nothing worse, and no new risk of two holders that
/// its hint does not state.
fn is_improvement(row: &Row, before: &[Row], after: &[Row], adds_risk: bool) -> bool {
    let topic = |it: &Row| (it.check, it.requirement, it.kind());
    let shares_server =
        |it: &Row| row.servers.is_empty() || it.servers.iter().any(|it| row.servers.contains(it));
    let remains = |it: &Row| topic(it) == topic(row) && shares_server(it);
    let is_new = |it: &Row| before.iter().all(|old| topic(old) != topic(it));
    let is_worse = |it: &Row| match it.kind() {
        Kind::TwoHolders => !adds_risk,
        // A URL that no longer skips a pause waits for its end.
        Kind::Blocks(blocker) => !blocker.is_pause(),
        kind => kind > row.kind(),
    };
    !after.iter().any(|it| remains(it) || is_new(it) && is_worse(it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::doctor::finding::Finding;

    #[test]
    fn cure_must_remove_its_row_and_add_no_risk() {
        let row = |check, kind| Row::general(check, Finding::new(kind, ""));
        let before = [row("persistence", Kind::LosesLocks), row("settings", Kind::TwoHolders)];
        let [cured, old_risk] = &before;
        let improves = |row, after: &[Row]| is_improvement(row, &before, after, false);
        assert!(improves(cured, &[old_risk.clone(), row("another", Kind::Slows)]));
        assert!(!improves(cured, &before));
        assert!(!improves(cured, &[row("another", Kind::TwoHolders)]));
        assert!(!improves(old_risk, &[row("another", Kind::TwoHolders)]));
    }
}
