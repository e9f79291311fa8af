//! Warns of a URL whose own settings allow two holders, and of a quorum whose URLs differ.

use super::cure::Cure;
use super::failover::MIX;
use super::finding::{Finding, Kind, merged};
use super::requirements::PROTECTION;
use super::url::{self, skips_pause};
use crate::tools::survey::Survey;
use redismutex_core::text::split_hint;
use redismutex_core::{AfterRestart, Deployment};

/// Whether a client with these settings distrusts a server that has just started, even if it has
/// never seen that server before.
pub(super) fn protects_new_client(settings: &Deployment) -> bool {
    !skips_pause(settings) && settings.after_restart != Some(AfterRestart::Local)
}

/// The warning for a quorum whose URLs differ. [`examine`] says if one of them allows two holders.
pub(super) fn uneven(survey: &Survey) -> Option<Finding> {
    let urls: Vec<_> = survey.urls.iter().map(|it| it.deployment).collect();
    let has_one_lease = urls.windows(2).all(|pair| pair[0].longest_lease == pair[1].longest_lease);
    let text = match Deployment::uneven_protection(&urls) {
        Some(warning) => split_hint(&warning).0.to_owned(),
        None if has_one_lease => return None,
        None => "the URLs of the quorum differ in longest_lease, and each server pauses by its own"
            .to_owned(),
    };
    Some(Finding::warning(Kind::Slows, MIX, text).with_note("give every URL the same settings"))
}

/// Judges each URL by itself, as a client does.
pub(super) fn examine(survey: &Survey) -> Vec<Finding> {
    let warning =
        |text| Finding::warning(Kind::TwoHolders, PROTECTION.check(), text).breaking(&PROTECTION);
    let judge = |settings: &Deployment| {
        if skips_pause(settings) {
            let finding = warning("grant_at_once: a restart or failover can give two holders");
            let strict = url::recommended(survey, |it| {
                it.after_restart = None;
                it.after_failover = None;
            });
            let hint = "remove that setting, unless running twice is harmless";
            return Some(finding.with_hint(hint).with_cures([Cure::urls(url::written(&strict))]));
        }
        if protects_new_client(settings) {
            return None;
        }
        let finding = warning(
            "after_restart=local: a new client waits only 3s at a server that has lost its data, \
             so a crash can give two holders",
        );
        Some(finding.with_hint("use the URL in the row `url`").with_cures([url::cure(survey)]))
    };
    merged(survey.urls.iter().map(|it| (it.address.clone(), Vec::from_iter(judge(&it.deployment)))))
}
