//! Asks one Sentinel for a survey.

use super::facts::{Facts, Fields, SentinelView, text_of};
use crate::exit::Failure;
use redismutex::Value;
use redismutex::blocking::RedisMutex;
use redismutex::unstable::peers::ask_sentinel;

pub(super) fn ask(mutex: &RedisMutex, voter: usize, address: &str) -> Result<Facts, Failure> {
    let entries = |reply: &Value| Some(reply.list()?.iter().filter_map(fields).collect());
    let view = match ask_sentinel(mutex, voter, address)?.list() {
        Some([id, service, replicas, peers, user]) => SentinelView {
            user: text_of(user),
            id: text_of(id),
            service: fields(service),
            replicas: entries(replicas),
            peers: entries(peers),
        },
        _ => SentinelView::default(),
    };
    Ok(Facts { sentinel: Some(view), ..Facts::default() })
}

fn fields(entry: &Value) -> Option<Fields> {
    let pair = |pair: &[Value]| Some((text_of(pair.first()?)?, text_of(pair.get(1)?)?));
    Some(entry.list()?.chunks(2).filter_map(pair).collect())
}
