//! Takes test locks, which is more reliable than reading the ACL: first with the whole set-up, and
//! then at each shard and each voter.

mod features;
mod servers;
mod steps;

pub(super) use servers::at_voters;

use super::finding::Row;
use super::host::{Host, TestLock};
use crate::args::ServerArgs;
use crate::exit::Failure;
use crate::server::connect_quietly;
use redismutex::unstable::pause::ignore_pauses;
use steps::{Tester, failed};

/// `first` is a primary that has answered. It gets the commands that are sent to only one.
pub(super) fn run(args: &ServerArgs, first: Host<'_>) -> Result<(TestLock, Vec<Row>), Failure> {
    let evidence = first.evidence;
    let mutex = connect_quietly(args)?;
    // An ordinary acquire would store this client's pause length, and might begin a pause.
    ignore_pauses(&mutex);
    let tester = Tester::new(mutex, args, first);
    let has_shards = !evidence.is_quorum() && first.is_cluster();
    let at_shards = if has_shards { servers::try_each(&tester) } else { Ok(()) };
    let tried = match at_shards.and_then(|()| tester.try_steps()) {
        Ok((outcome, mut rows)) => {
            rows.push(Row::general("look", features::listing(&tester)));
            rows.push(Row::general("shares", features::shares(&tester, outcome)));
            rows.push(Row::general("once", features::once(&tester)));
            (outcome, rows)
        }
        Err(why) => (TestLock::Refused, vec![Row::general("acquire", failed(why))]),
    };
    // Where this fails, the companion keys expire.
    let deletions = [&evidence.user.grant, &evidence.user.last].map(|key| [b"DEL", &key[..]]);
    for probe in evidence.primaries().filter_map(Host::probe) {
        let _ = probe.server.commands(&deletions);
    }
    Ok(tried)
}
