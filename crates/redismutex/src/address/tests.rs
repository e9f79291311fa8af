use super::*;
use crate::net::config::{Login as ParsedLogin, Topology};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

const HAS_TLS: bool = cfg!(feature = "tls-rustls-no-provider");
/// The port of the hosts that name none.
const COMMON_PORT: u16 = 7;

fn parsed(address: &Address) -> Result<Topology, String> {
    Topology::parse(&address.to_url()?)
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Single,
    Cluster,
    Sentinel,
    UnixSocket,
}

const KINDS: &[Kind] = if cfg!(unix) {
    &[Kind::Single, Kind::Cluster, Kind::Sentinel, Kind::UnixSocket]
} else {
    &[Kind::Single, Kind::Cluster, Kind::Sentinel]
};

#[derive(Clone, Copy, Debug)]
enum HostForm {
    Bare,
    WithPort,
    Url,
}

/// The parts of a [`Topology`] that an address decides. A missing part of a login is empty.
#[derive(Debug, PartialEq)]
struct Configuration {
    servers: String,
    user: String,
    password: String,
    sentinel_user: String,
    sentinel_password: String,
    tls_names: Option<Vec<String>>,
    sentinel_tls_names: Option<Vec<String>>,
}

fn configuration(mut topology: Topology) -> Configuration {
    let access = topology.access_mut().clone();
    let (sentinel_login, sentinel_tls) = match &topology {
        Topology::Sentinel { login, .. } => (login.clone(), access.sentinel_tls),
        _ => (ParsedLogin::default(), None),
    };
    Configuration {
        servers: topology.to_string(),
        user: access.login.user.unwrap_or_default(),
        password: access.login.password.unwrap_or_default(),
        sentinel_user: sentinel_login.user.unwrap_or_default(),
        sentinel_password: sentinel_login.password.unwrap_or_default(),
        tls_names: access.tls.map(|tls| tls.names.to_vec()),
        sentinel_tls_names: sentinel_tls.map(|tls| tls.names.to_vec()),
    }
}

/// A host as a configuration has it, and as a URL does.
fn host() -> impl Strategy<Value = (String, String)> {
    let name = prop_oneof![
        "[a-z][a-z0-9.-]{0,9}".prop_map(|name| (name.clone(), name)),
        any::<Ipv6Addr>().prop_map(|ip| (ip.to_string(), format!("[{ip}]"))),
        Just(("fe80::1%25".to_owned(), "[fe80::1%2525]".to_owned())),
    ];
    let form = select(&[HostForm::Bare, HostForm::WithPort, HostForm::Url][..]);
    (name, 1..=u16::MAX, form).prop_map(|((bare, in_url), port, form)| match form {
        HostForm::Bare => (bare, format!("{in_url}:{COMMON_PORT}")),
        HostForm::WithPort => (format!("{in_url}:{port}"), format!("{in_url}:{port}")),
        HostForm::Url => (format!("redis://{in_url}:{port}/"), format!("{in_url}:{port}")),
    })
}

fn in_hex(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02x}")).collect()
}

proptest! {
    #[test]
    fn address_and_url_that_say_the_same_give_the_same_configuration(
        hosts in vec(host(), 1..4),
        kind in select(KINDS),
        logins in prop::array::uniform4("[@:/?#&%+=, \\\\\"'\n\0a-c0-9é😀]{0,8}"),
        name in "[a-c/?#%@ =é]{1,6}",
        database in any::<u32>(),
        (tls, sentinel_tls) in any::<(bool, bool)>(),
    ) {
        let tls = tls && HAS_TLS && kind != Kind::UnixSocket;
        let sentinel_tls = sentinel_tls && HAS_TLS;
        let (fields, in_url): (Vec<_>, Vec<_>) = hosts.into_iter().unzip();
        let [user, password, sentinel_user, sentinel_password] = &logins;
        let scheme = if tls { "rediss" } else { "redis" };
        let login = format!("{}:{}@", in_hex(user), in_hex(password));
        let all = in_url.join(",");
        let (address, url) = match kind {
            Kind::Single => (Address::single(&fields[0]), format!("{scheme}://{login}{}/{database}", in_url[0])),
            Kind::Cluster => (Address::cluster(&fields), format!("{scheme}+cluster://{login}{all}/{database}")),
            Kind::Sentinel => (
                Address::sentinel(&fields, &name)
                    .sentinel_login(&**sentinel_user, &**sentinel_password)
                    .sentinel_tls(sentinel_tls),
                format!(
                    "{scheme}+sentinel://{login}{all}/{}/{database}?sentinel_ssl={sentinel_tls}\
                     &sentinel_user={}&sentinel_password={}",
                    in_hex(&name), in_hex(sentinel_user), in_hex(sentinel_password),
                ),
            ),
            Kind::UnixSocket => (Address::unix(format!("/{name}x")), format!("unix://{login}/{}x?db={database}", in_hex(&name))),
        };
        let address = address.port(COMMON_PORT).database(database).login(&**user, &**password).tls(tls);
        let from_fields = configuration(parsed(&address).unwrap());
        prop_assert_eq!(&from_fields, &configuration(Topology::parse(&url).unwrap()));
        prop_assert_eq!(&from_fields.user, user);
        prop_assert_eq!(&from_fields.password, password);
    }
}

#[test]
fn mistakes_are_refused_and_no_text_shows_a_password() {
    for (address, remedy) in [
        (Address::single("redis://:secret@host"), "set the login"),
        (Address::single("host/2"), "database"),
        (Address::single("secret word"), "neither a name"),
        (Address::single("host:secret"), "port"),
        (Address::single("http://host"), "redis://host:port"),
        (Address::cluster(["a,b"]), "separately"),
        (Address::cluster([""; 0]), "host is missing"),
        (Address::sentinel(["a"], ""), "service is missing"),
        (Address::single("rediss://host").tls(false), "TLS is turned off"),
        (Address::sentinel(["rediss://a"], "b").sentinel_tls(false), "TLS is turned off"),
        (Address::single("host").sentinel_login(None, "secret"), "Sentinels"),
        (Address::unix("relative"), "slash"),
        (Address::unix("/socket").tls(true), "no TLS"),
    ] {
        let address = address.login("me", "secret");
        let error = crate::RedisMutex::builder_for(&address).build().unwrap_err();
        assert!(
            matches!(error, crate::Error::Config { .. }) && error.to_string().contains(remedy),
            "{error}"
        );
        assert!(!format!("{error} {address:?}").contains("secret"), "{error} {address:?}");
    }
    let address = Address::single("::1").login("me", "secret").database(2);
    assert_eq!(format!("{address:?}"), "Address(redis://[::1]:6379/2)");
}

#[test]
fn host_that_asks_for_tls_never_gets_a_plain_connection() {
    for address in [
        Address::single("rediss://a"),
        Address::cluster(["a", "REDISS://b"]),
        Address::sentinel(["rediss://a"], "locks"),
        Address::sentinel(["rediss://a"], "locks").tls(false),
    ] {
        match parsed(&address) {
            Ok(mut topology) => {
                assert!(topology.access_mut().sentinel_tls.is_some(), "{address:?}");
            }
            Err(why) => assert!(!HAS_TLS && why.contains("tls-rustls"), "{why}"),
        }
    }
}
