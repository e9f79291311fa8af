//! Sentinels: they know which server is the primary of a service, and tell when that changes.

use super::address::{Access, Address, HostPort, Login, Place};
use super::cell::Cell;
use super::connection::Connection;
use super::dial::{Connector, Unfinished};
use super::greeting;
use crate::sys::clock;
use crate::sys::sleep::Sleep;
use redismutex_core::Instant;
use redismutex_core::engine::{Connection as _, Inbox, Lane, lock};
use redismutex_core::protocol::{Fault, FaultKind, Value};
use std::collections::HashMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Poll;
use std::time::Duration;

/// How long one Sentinel may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// After the first answer, the others are waited for this long: the newest news may be theirs.
const LAST_SENTINELS_TIMEOUT: Duration = Duration::from_millis(100);
/// The pause before a Sentinel that went away is asked again for news.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// A primary that a Sentinel named just now is not asked for again.
const PRIMARY_FRESH_FOR: Duration = Duration::from_secs(1);
/// For this long, answers with an older epoch are ignored, and after it unless most Sentinels
/// agree: epochs begin anew where all Sentinels are set up anew. Longer than the ten seconds for
/// which a former primary may still answer as if it had the locks.
const OLD_EPOCH_IGNORED_FOR: Duration = Duration::from_secs(30);

type Listening = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Called when a service has another primary; with the lane whose attempt to connect found that
/// out, if one did.
pub(crate) type OnSwitch = Arc<dyn Fn(Option<Lane>) + Send + Sync>;

/// What a Sentinel says about a service.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Named {
    /// Grows with every failover.
    epoch: u64,
    primary: HostPort,
}

/// The newest that any Sentinel has said.
#[derive(Clone)]
struct Newest {
    named: Named,
    at: Instant,
    /// It was asked because it told of a new primary.
    is_news: bool,
}

/// The Sentinels of one service.
pub(crate) struct Sentinels {
    /// Those that the user named.
    seeds: Vec<HostPort>,
    /// The same, and those that they know.
    hosts: Mutex<Vec<HostPort>>,
    service: String,
    login: Login,
    /// How the servers of the service are talked to.
    access: Access,
    newest: Mutex<Option<Newest>>,
    on_switch: OnceLock<OnSwitch>,
}

impl Sentinels {
    pub(crate) fn new(seeds: Vec<HostPort>, service: String, login: Login, access: Access) -> Self {
        let hosts = Mutex::new(seeds.clone());
        let (newest, on_switch) = (Mutex::default(), OnceLock::new());
        Self { seeds, hosts, service, login, access, newest, on_switch }
    }

    /// The address of the primary, for an attempt to connect in `lane`.
    pub(super) async fn primary(
        &self,
        connector: &Connector,
        lane: Lane,
    ) -> Result<Address, Fault> {
        let newest = lock(&self.newest).clone();
        let primary = match newest {
            Some(it) if it.is_news && clock::now() < it.at + PRIMARY_FRESH_FOR => it.named.primary,
            _ => self.ask_all(connector, lane).await?,
        };
        Ok(Address { place: Place::Tcp(primary), access: self.access.clone() })
    }

    async fn ask_all(&self, connector: &Connector, lane: Lane) -> Result<HostPort, Fault> {
        let hosts = lock(&self.hosts).clone();
        let asked: Vec<_> = hosts.iter().map(|host| Box::pin(self.ask(connector, host))).collect();
        let (mut named, mut faults) = (Vec::new(), Vec::new());
        for answer in all_soon(connector, asked).await {
            match answer {
                Ok(answer) => named.push(answer),
                Err(fault) => faults.push(fault),
            }
        }
        let is_majority = named.len() > hosts.len() / 2;
        if let Some(named) = newest_of(named) {
            return Ok(self.learned(named, is_majority, Some(lane)));
        }
        let says = faults.iter().map(|fault| &*fault.message).collect::<Vec<_>>().join("; ");
        let kind = match faults.first() {
            Some(first) if faults.iter().all(|fault| !fault.may_pass()) => first.kind,
            _ => FaultKind::NotSent,
        };
        Err(Fault::new(kind, format!("no Sentinel names a primary: {says}")))
    }

    /// Records an answer and returns the primary of the newest one. `is_majority`: no newer one is
    /// known to most Sentinels. `finder`: the lane of the attempt to connect; `None`: one Sentinel
    /// has announced a new primary.
    fn learned(&self, named: Named, is_majority: bool, finder: Option<Lane>) -> HostPort {
        let (now, is_news) = (clock::now(), finder.is_none());
        let mut newest = lock(&self.newest);
        let before = newest.take();
        let (primary, is_new) = match before {
            // One that was cut off from the others may name a former primary for long.
            Some(known)
                if named.epoch < known.named.epoch
                    && !(is_majority && known.at + OLD_EPOCH_IGNORED_FOR <= now) =>
            {
                let primary = known.named.primary.clone();
                *newest = Some(known);
                (primary, false)
            }
            known => {
                let is_new = known.is_some_and(|known| known.named.primary != named.primary);
                let primary = named.primary.clone();
                *newest = Some(Newest { named, at: now, is_news: is_news && is_new });
                (primary, is_new)
            }
        };
        drop(newest);
        if is_new && let Some(on_switch) = self.on_switch.get() {
            on_switch(finder);
        }
        primary
    }

    /// Asks one Sentinel for the primary, and for the other Sentinels.
    async fn ask(&self, connector: &Connector, host: &HostPort) -> Result<Named, Fault> {
        let (sentinel, _open) = self.open(connector, host).await?;
        let others = sentinel.command(&["SENTINEL", "SENTINELS", &self.service]);
        let asked = async { (self.named_by(&sentinel, host).await, others.await.0) };
        let (named, others) =
            connector.within(ANSWER_TIMEOUT, asked).await.ok_or_else(|| silent(host))?;
        if let Ok(others) = others {
            self.met(host, others.list().unwrap_or_default().iter().filter_map(host_in));
        }
        named
    }

    /// `host` reported these other Sentinels. Those that none reports any more are removed.
    fn met(&self, host: &HostPort, others: impl Iterator<Item = HostPort>) {
        let mut known = self.seeds.clone();
        for other in std::iter::once(host.clone()).chain(others) {
            if !known.contains(&other) {
                known.push(other);
            }
        }
        *lock(&self.hosts) = known;
    }

    async fn named_by(&self, sentinel: &Connection, host: &HostPort) -> Result<Named, Fault> {
        // In this order: an epoch that is newer than the address would keep a former primary in
        // office.
        let state = sentinel.command(&["SENTINEL", "MASTER", &self.service]);
        let primary = sentinel.command(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &self.service]);
        let primary = primary.await.0.map_err(|fault| met_at(host, fault))?;
        let state = state.await.0.unwrap_or(Value::Nil);
        let epoch = fields_of(&state).get(&b"config-epoch"[..]).and_then(|epoch| epoch.count());
        let named = match primary.list() {
            Some([name, port]) => {
                text(name).zip(port.count().and_then(|port| port.try_into().ok()))
            }
            _ => None,
        };
        let service = &self.service;
        match named {
            Some((host, port)) => {
                Ok(Named { epoch: epoch.unwrap_or(0), primary: HostPort { host, port } })
            }
            None => {
                Err(Fault::not_sent(format!("the Sentinel at {host} knows no service {service:?}")))
            }
        }
    }

    async fn open(
        &self,
        connector: &Connector,
        host: &HostPort,
    ) -> Result<(Arc<Connection>, Unfinished), Fault> {
        let access = self.access.for_sentinels(self.login.clone());
        let address = Address { place: Place::Tcp(host.clone()), access };
        let opening = async {
            let mut why =
                Fault::not_sent(format!("the name of the Sentinel at {host} has no address"));
            for place in connector.places(&address).await? {
                let connected =
                    connector.connect(&place, &address, &Arc::new(Inbox::default())).await;
                let (sentinel, open) = match connected {
                    Ok(connected) => connected,
                    Err(fault) => {
                        why = fault;
                        continue;
                    }
                };
                match greeting::introduce(&sentinel, &address.access.login, false).await {
                    Ok(_) => return Ok((sentinel, open)),
                    Err(greeting::Refused::Closed(fault) | greeting::Refused::Fault(fault)) => {
                        why = met_at(host, fault);
                    }
                }
            }
            Err(why)
        };
        connector.within(ANSWER_TIMEOUT, opening).await.unwrap_or_else(|| Err(silent(host)))
    }

    /// Listens to every Sentinel, and calls `on_switch` when one names another primary. The old one
    /// may go on for seconds to answer as if it still had the locks.
    pub(crate) async fn follow(self: Arc<Self>, connector: Connector, on_switch: OnSwitch) {
        let _ = self.on_switch.set(on_switch);
        let mut listening: Vec<(HostPort, Listening)> = Vec::new();
        let mut sleep = Sleep::new(clock::now(), connector.timer.clone());
        poll_fn::<(), _>(|cx| {
            // Further Sentinels become known when somebody connects.
            while Pin::new(&mut sleep).poll(cx).is_ready() {
                let hosts = lock(&self.hosts).clone();
                listening.retain(|(host, _)| hosts.contains(host));
                for host in hosts {
                    if !listening.iter().any(|(known, _)| *known == host) {
                        let listen = self.clone().listen(connector.clone(), host.clone());
                        listening.push((host, Box::pin(listen)));
                    }
                }
                sleep = Sleep::new(clock::now() + RECONNECT_PAUSE, connector.timer.clone());
            }
            listening.retain_mut(|(_, listen)| listen.as_mut().poll(cx).is_pending());
            Poll::Pending
        })
        .await;
    }

    /// Listens to one Sentinel until its connection ends.
    async fn listen(self: Arc<Self>, connector: Connector, host: HostPort) {
        let Ok((sentinel, _open)) = self.open(&connector, &host).await else { return };
        let (news, service) = (Cell::new(), self.service.clone());
        let told = news.clone();
        sentinel.on_notice(move |notice| {
            // `<service> <old host> <old port> <new host> <new port>`
            if notice.split(' ').next() == Some(&service) {
                told.put(());
            }
        });
        let subscribed = sentinel.subscribe("+switch-master").await.0;
        // Also at first: it may have happened while nobody listened.
        let mut is_told = true;
        while !sentinel.is_closed() {
            if is_told {
                let asked = connector.within(ANSWER_TIMEOUT, self.named_by(&sentinel, &host)).await;
                match asked {
                    Some(Ok(named)) => drop(self.learned(named, false, None)),
                    _ => return,
                }
            }
            if subscribed.is_err() {
                return;
            }
            is_told =
                connector.within(RECONNECT_PAUSE, poll_fn(|cx| news.poll(cx))).await.is_some();
        }
    }
}

/// The newest answer; of equally new ones the most frequent.
fn newest_of(named: Vec<Named>) -> Option<Named> {
    let votes = |it: &Named| named.iter().filter(|other| *other == it).count();
    named.iter().max_by_key(|it| (it.epoch, votes(it))).cloned()
}

fn silent(host: &HostPort) -> Fault {
    Fault::not_sent(format!("the Sentinel at {host} does not answer"))
}

/// A fault that a Sentinel answered with. It does not take the password of the servers.
fn met_at(host: &HostPort, fault: Fault) -> Fault {
    let mut fault = fault.at(format!("the Sentinel at {host}"));
    if matches!(&*fault.code, "NOAUTH" | "WRONGPASS") {
        fault.message += ": for Sentinels, ?sentinel_user=…&sentinel_password=…";
    }
    fault
}

fn text(value: &Value) -> Option<String> {
    Some(String::from_utf8_lossy(value.bytes()?).into_owned())
}

/// Names and values, which stand in turn in a Sentinel's reply.
fn fields_of(reply: &Value) -> HashMap<&[u8], &Value> {
    let pairs = reply.list().unwrap_or_default().chunks_exact(2);
    pairs.filter_map(|pair| Some((pair[0].bytes()?, &pair[1]))).collect()
}

/// The place of a Sentinel in a reply to SENTINEL SENTINELS.
fn host_in(sentinel: &Value) -> Option<HostPort> {
    let fields = fields_of(sentinel);
    let host = text(fields.get(&b"ip"[..])?)?;
    Some(HostPort { host, port: fields.get(&b"port"[..])?.count()?.try_into().ok()? })
}

/// What the futures give, side by side: all of it, or what is there a moment after the first that
/// succeeded.
async fn all_soon<T, E>(
    connector: &Connector,
    mut futures: Vec<Pin<Box<impl Future<Output = Result<T, E>>>>>,
) -> Vec<Result<T, E>> {
    let mut done = Vec::new();
    let mut patience: Option<Sleep> = None;
    poll_fn(|cx| {
        futures.retain_mut(|future| match future.as_mut().poll(cx) {
            Poll::Ready(value) => {
                done.push(value);
                false
            }
            Poll::Pending => true,
        });
        if futures.is_empty() {
            return Poll::Ready(());
        }
        if !done.iter().any(Result::is_ok) {
            return Poll::Pending;
        }
        let until = clock::now() + LAST_SENTINELS_TIMEOUT;
        let patience = patience.get_or_insert_with(|| Sleep::new(until, connector.timer.clone()));
        Pin::new(patience).poll(cx)
    })
    .await;
    done
}

/// The URL without logins.
impl fmt::Display for Sentinels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the primary of {:?}", self.service)
    }
}

#[cfg(test)]
#[path = "sentinel_tests.rs"]
mod tests;
