//! Asks where the address of a single server leads now, by a new look-up and connection.

use crate::engine::connection::{CloseOnDrop, Connection};
use crate::engine::env::{ConnectOptions, Env};
use crate::engine::failover_state::address_watch::AskedServer;
use crate::engine::failover_state::standing::{ANSWER_AWAITED_FOR, Answer, NEW_HISTORY};
use crate::engine::handshake::replies::{sent, text};
use crate::engine::timeout::within;
use crate::engine::transport::node::Node;
use crate::protocol::Fault;
use crate::protocol::failover::info_field;
use crate::protocol::failover::reading::{ListedReplicas, ReadingForm};
use std::pin::pin;
use std::sync::Arc;

/// Asks one question, and tells the requests that wait for it.
pub(super) async fn ask_address<E: Env>(node: Arc<Node<E>>, asked: AskedServer) {
    let Some(watch) = node.eras().and_then(|eras| eras.address.as_ref()) else { return };
    let env = node.env();
    let mut question = pin!(ask(env, &asked));
    let outcome = match within(env, env.now() + ANSWER_AWAITED_FOR, &mut question).await {
        Some(outcome) => outcome,
        None => {
            watch.on_late_question(&asked);
            question.await
        }
    };
    let answer = outcome.unwrap_or_else(|fault| Answer::Failed(fault.facts().into()));
    watch.on_answer(&asked, answer, env.now());
}

async fn ask<E: Env>(env: &E, asked: &AskedServer) -> Result<Answer, Fault> {
    let begun = env.now();
    let mut dial = env.dial(ConnectOptions::for_visit());
    let CloseOnDrop(connection) = &CloseOnDrop((&mut dial).await?);
    let confirmed = Answer::Confirmed(E::looked_up(&dial).unwrap_or(begun));
    if asked.run_id.is_some() && connection.server() == asked.run_id.as_deref() {
        // After a failback, the same process lacks the writes whose replies wait for this answer.
        let histories = connection.facts().replication.history().zip(asked.history);
        let is_failback = histories.is_some_and(|(now, before)| now != before);
        return if is_failback { Err(Fault::not_sent(NEW_HISTORY)) } else { Ok(confirmed) };
    }
    let silent = || Fault::not_sent("INFO got no reply in time");
    let reply = connection.send(&[ReadingForm::Info.command()]).pop().ok_or_else(silent)?;
    let until = env.now() + env.limits().for_leases().reply_timeout;
    let info = text(&within(env, until, sent(reply)).await.ok_or_else(silent)??);
    let info = info.unwrap_or_default();
    match ListedReplicas::parse(&info) {
        Some(listed) if Some(listed.history) == asked.history => Ok(confirmed),
        Some(_) if info_field(&info, "role:") == Some("master") => Ok(Answer::OtherPrimary),
        _ => Err(Fault::not_sent("it has reached neither a primary nor this server's replica")),
    }
}
