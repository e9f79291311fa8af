use super::*;
use crate::net::config::pem::Pem;
use percent_encoding::percent_decode_str;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

fn address(url: &str) -> ServerAddress {
    match Topology::parse(url) {
        Ok(Topology::Standalone(address)) => address,
        Ok(_) => panic!("{url} is one server"),
        Err(why) => panic!("{url}: {why}"),
    }
}

fn refused(url: &str) -> String {
    match Topology::parse(url) {
        Ok(read) => panic!("{url} was taken for {read}"),
        Err(why) => why,
    }
}

/// User, `/` and password.
fn who(login: &Login) -> String {
    match login.auth() {
        Some((user, password)) => format!("{}/{password}", user.unwrap_or_default()),
        None => "nobody".into(),
    }
}

#[test]
fn second_question_mark_is_refused() {
    for (url, is_refused) in [
        ("redis://h?socket_timeout=5?acknowledged_by=1", true),
        ("redis://h?db=1&client_name=a?misspelled=1", true),
        ("redis://h?password=a?b?acknowledged_by=1", true),
        ("redis+sentinel://h/s?protocol=3?acknowledged_by=1", true),
        ("sentinel://a;sentinel://b?master_name=m?acknowledged_by=1", true),
        ("sentinel://a?master_name=m;sentinel://b?master_name=m", false),
        ("redis://h?socket_timeout=5&acknowledged_by=1", false),
        ("redis://h?password=a?b=c", false),
        ("redis://h?client_name=a%3Fdb=1", false),
    ] {
        let error = Topology::parse(url).err();
        assert_eq!(error.is_some(), is_refused, "{url}");
        assert!(error.is_none_or(|it| it.contains("write & between")), "{url}");
    }
}

#[test]
fn url_of_one_server_is_read_in_every_shape() {
    for (url, endpoint, login) in [
        ("redis://localhost", "redis://localhost:6379/0", "nobody"),
        ("VALKEY://h:7000/3\n", "redis://h:7000/3", "nobody"),
        ("redis://[::1]", "redis://[::1]:6379/0", "nobody"),
        ("redis://[FE80:0::1%25eth0]:1/", "redis://[fe80::1%eth0]:1/0", "nobody"),
        ("redis://h?db=2&protocol=3", "redis://h:6379/2", "nobody"),
        ("redis://h/2?db=2", "redis://h:6379/2", "nobody"),
        ("redis://me:pw@h", "redis://h:6379/0", "me/pw"),
        ("redis://:pw@h", "redis://h:6379/0", "/pw"),
        ("redis://me@h", "redis://h:6379/0", "me/"),
        ("redis://:@h", "redis://h:6379/0", "nobody"),
        ("redis://me%40corp%3A:p%2Fw:@h", "redis://h:6379/0", "me@corp:/p/w:"),
        ("redis://me@corp:p@w@h", "redis://h:6379/0", "me@corp/p@w"),
        ("redis://me%40corp@h?password=p%40w", "redis://h:6379/0", "me@corp/p@w"),
        ("redis://:pw@h?username=app", "redis://h:6379/0", "app/pw"),
        ("redis://h?username=me&password=s%26t", "redis://h:6379/0", "me/s&t"),
        #[cfg(unix)]
        ("unix:///run/a@b%20c?db=1&user=me&pass=a+b", "redis+unix:///run/a@b c?db=1", "me/a b"),
        #[cfg(unix)]
        ("unix://me:pw@/run/s", "redis+unix:///run/s?db=0", "me/pw"),
        #[cfg(unix)]
        ("redis+unix:/run/s", "redis+unix:///run/s?db=0", "nobody"),
    ] {
        let read = address(url);
        assert_eq!((&*read.to_string(), &*who(&read.access.login)), (endpoint, login), "{url}");
    }
}

#[test]
fn database_that_is_no_number_gets_an_example_of_the_same_form() {
    for (url, example) in [
        ("redis://a/locks", "redis://host:6379/0"),
        ("redis+sentinel://a/0/locks", "redis+sentinel://host/SERVICE/0"),
        ("redis-sentinel://a/locks?sentinelServiceName=m", "/0?sentinelServiceName=NAME"),
        ("sentinel://a/locks?master_name=m", "sentinel://host/0?master_name=NAME"),
        ("redis+cluster://a/locks", "redis+cluster://host1,host2/0"),
        ("redis+unix:///socket?db=locks", "?db=0"),
    ] {
        let message = refused(url);
        assert!(message.ends_with(example) && !message.contains("locks"), "{message}");
    }
}

#[test]
fn url_of_sentinels_names_service_and_two_logins() {
    let url = "redis+sentinel://me:pw@a:1,b,[::1]/my%20locks/2?sentinel_user=s&sentinel_password=t";
    let Ok(Topology::Sentinel { hosts, service, login, access }) = Topology::parse(url) else {
        panic!("{url} names Sentinels");
    };
    let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
    assert_eq!(hosts, ["a:1", "b:26379", "[::1]:26379"]);
    assert_eq!((&*service, access.database), ("my locks", 2));
    assert_eq!((&*who(&login), &*who(&access.login)), ("s/t", "me/pw"));
    assert!(access.tls.is_none());
    assert!(refused("redis+sentinel://a,b").contains("service"));
    assert!(refused("redis://a?sentinel_password=t").contains("redis+sentinel"));
}

#[test]
fn celery_sentinels_are_read_as_one_url() {
    for url in [
        "sentinel://:pw@a/2;sentinel://:pw@b:1/2?master_name=m",
        "'sentinel://:pw@a/2?master_name=m; sentinel://b:1;'",
    ] {
        assert_eq!(split_urls(url), [url]);
        let mut read = Topology::parse(url).unwrap();
        assert_eq!(read.to_string(), "redis+sentinel://a:26379,b:1/m/2");
        assert_eq!(who(&read.access_mut().login), "/pw");
    }
}

#[test]
fn variable_names_one_server_or_several() {
    assert_eq!(split_urls("\"redis://a redis://b\""), ["redis://a", "redis://b"]);
    assert_eq!(split_urls("redis+unix:///my dir/s").len(), 1);
    assert_eq!(split_urls(" ").len(), 1);
}

#[cfg(feature = "tls-rustls-no-provider")]
#[test]
fn sentinels_and_primary_are_encrypted_separately() {
    for (url, sentinels, primary) in [
        ("rediss+sentinel://a/m", true, true),
        ("rediss+sentinel://a/m?sentinel_ssl=false", false, true),
        ("redis+sentinel://a/m?sentinel_ssl=true&ssl_cert_reqs=none", true, false),
        ("redis+sentinel://a/m", false, false),
    ] {
        let access = Topology::parse(url).unwrap().access_mut().clone();
        let found = (access.for_sentinels(Login::default()).tls.is_some(), access.tls.is_some());
        assert_eq!(found, (sentinels, primary), "{url}");
    }
}

#[test]
fn url_of_a_cluster_names_several_hosts() {
    let url = "valkey+cluster://:pw@a:1,b";
    let Ok(Topology::Cluster { hosts, access }) = Topology::parse(url) else {
        panic!("{url} names a cluster");
    };
    assert_eq!((hosts.len(), hosts[1].port, &*who(&access.login)), (2, 6379, "/pw"));
    assert!(refused("redis://a,b").contains("redis+cluster"));
}

#[test]
fn refused_url_is_named_with_the_remedy() {
    for (url, named) in [
        ("", "redis://host"),
        ("localhost:6379", "redis://host"),
        ("http://localhost", "redis://host"),
        ("redis://", "host is missing"),
        ("redis://h/zero", "database"),
        ("redis://me:pw@h:x/", "port"),
        ("me:pw@h", "redis://host"),
        ("h:6380,password=pw,ssl=True", "StackExchange"),
        ("redis://a/0;redis://b/0", "Celery"),
        ("sentinel://a;sentinel://b", "master_name"),
        ("sentinel://a/1;sentinel://b/2?master_name=m", "two different databases"),
        ("redis://h?sentinel_ssl=false", "redis+sentinel"),
        (&format!("redis://h?password={}", "x".repeat(MAX_URL_BYTES)), "longer than"),
        ("redis://h/-1", "database"),
        ("redis://h/1?db=2", "two different databases"),
        ("redis://me@h?username=you", "two different users"),
        ("redis://h:70000", "port"),
        ("redis://::1:6379", "[ ]"),
        ("redis://[::x]", "IPv6"),
        ("redis://:p/w@h", "%2F"),
        ("redis://h#x", "#insecure"),
        ("redis://h#insecure", "rediss://"),
        ("redis://h?ssl_ca_certs=/x", "rediss://"),
        ("redis://h?ssl=true", "rediss://"),
        ("redis://h?lock_timeout=1", "parameter number 1"),
        ("redis://h?longest-lease=15", "write longest_lease"),
        ("redis://h?acknowledgedBy=1", "write acknowledged_by"),
        ("redis://h?encoding=latin-1", "utf-8"),
        ("redis://h?keyPrefix=app", "each key"),
        ("unix://run/s", if cfg!(windows) { "not supported on Windows" } else { "slash" }),
        ("redis://h\u{0}x", "control"),
    ] {
        let why = refused(url);
        assert!(why.contains(named), "{url}: {why}");
    }
}

#[test]
fn comment_or_line_break_is_to_be_removed() {
    for (url, advice) in [
        ("redis://:secret@h/1 # locks", "remove the comment"),
        ("redis://:secret@h/1\t#locks", "remove the comment"),
        ("redis://:secret@h # ask ops@example.com", "remove the comment"),
        ("redis://h?password=secret #", "remove the comment"),
        ("redis://h?db=1 # or 2?", "remove the comment"),
        ("\"redis://:secret@h/1\" # locks", "remove the comment"),
        ("redis://:secret@a redis://:secret@b # two", "remove the comment"),
        ("redis://:secret@h #redis://old", "remove the comment"),
        ("redis://:secret\n@h/1", "line break or another control character: remove"),
        ("redis://h?password=secret\r\n&db=1", "line break or another control character: remove"),
    ] {
        assert_eq!(split_urls(url), [url]);
        let why = refused(url);
        assert!(why.contains(advice), "{url}: {why}");
        assert!(!why.contains('%') && !why.contains("secret"), "{url}: {why}");
    }
    assert!(refused("redis://:se #cret@h").contains("%23"));
}

#[test]
fn number_that_is_too_great_gets_its_bound() {
    for url in ["redis://h/4294967296", "redis://h?acknowledged_by=4294967296"] {
        assert!(refused(url).contains("4294967295"), "{url}");
    }
}

#[test]
fn parameters_of_other_clients_are_taken() {
    for words in [
        "health_check_interval=30&socket_timeout=5&decode_responses=True&max_connections=10",
        "family=0&connectTimeout=1000&lazyConnect=true",
        "client_name=me&protocol=resp3&encoding=utf-8&ssl=false",
    ] {
        assert_eq!(address(&format!("redis://h?{words}")).to_string(), "redis://h:6379/0");
    }
}

#[cfg(feature = "tls-rustls-no-provider")]
#[test]
fn parameters_for_encryption_are_understood() {
    let tls = |words: &str| address(&format!("rediss://h{words}")).access.tls.expect("encrypted");
    assert_eq!(tls("").checks, Verification::All);
    assert_eq!(
        tls("?ssl_cert_reqs=required&ssl_check_hostname=false").checks,
        Verification::AuthorityOnly
    );
    for words in ["#insecure", "?ssl_cert_reqs=none", "?ssl_cert_reqs=CERT_NONE"] {
        assert_eq!(tls(words).checks, Verification::Nothing, "{words}");
    }
    let read = tls("?ssl_ca_certs=/ca.pem&ssl_certfile=/c.pem&ssl_keyfile=/k.pem");
    assert!(read.roots == Some(Pem::file("ssl_ca_certs", "/ca.pem")));
    let client = read.client.expect("there is a certificate");
    assert!(client.chain == Pem::file("ssl_certfile", "/c.pem"));
    assert!(client.key == Pem::file("ssl_keyfile", "/k.pem"));
    assert!(refused("rediss://h?ssl_keyfile=/k.pem").contains("ssl_certfile"));
    assert!(refused("rediss://h?ssl=false").contains("encryption"));
}

#[cfg(feature = "tls-rustls-no-provider")]
#[test]
fn empty_tls_file_counts_as_unset_but_no_other_empty_value() {
    let tls = address("rediss://h?ssl_ca_certs=&ssl_certfile=&ssl_keyfile").access.tls.unwrap();
    assert!(tls.roots.is_none() && tls.client.is_none());
    assert_eq!(tls.checks, Verification::All);
    assert!(address("redis://h?ssl_ca_certs=").access.tls.is_none());
    assert!(refused("rediss://h?ssl_certfile=&ssl_keyfile=/k.pem").contains("ssl_certfile"));
    for name in ["ssl_cert_reqs", "ssl_check_hostname", "acknowledged_by", "after_restart"] {
        assert!(refused(&format!("rediss://h?{name}=")).contains(name), "{name}");
    }
}

#[test]
fn freds_urls_name_the_same_servers_as_ours() {
    let shown = |url: &str| Topology::parse(url).unwrap().to_string();
    assert_eq!(
        shown("redis-cluster://a:1?node=b:2&node=a:1&node=[::1]"),
        shown("redis+cluster://a:1,b:2,[::1]")
    );
    let url = "valkey-sentinel://me:one@a/3?node=b:2&sentinelServiceName=locks\
               &sentinelUsername=watcher&sentinelPassword=two";
    assert_eq!(shown(url), shown("redis+sentinel://a,b:2/locks/3"));
    let Ok(Topology::Sentinel { login, access, .. }) = Topology::parse(url) else { panic!() };
    assert_eq!([who(&access.login), who(&login)], ["me/one", "watcher/two"]);
    assert_eq!(access.database, 3);
}

#[cfg(feature = "tls-rustls-no-provider")]
#[test]
fn freds_tls_urls_are_encrypted_and_accept_the_names_of_all_seeds() {
    for url in ["rediss-cluster://a?node=b", "rediss-sentinel://a?node=b&sentinelServiceName=s"] {
        let tls = Topology::parse(url).unwrap().access_mut().tls.clone().unwrap();
        assert_eq!(*tls.names, ["a", "b"]);
    }
}

#[test]
fn freds_parameters_are_refused_where_they_would_be_guessed_or_ignored() {
    for (url, remedy) in [
        ("redis-sentinel://a/locks/0", "?sentinelServiceName=NAME"),
        ("redis-sentinel://a/locks?sentinelServiceName=locks", "database"),
        ("redis://a?node=b:1", "redis-cluster://"),
        ("redis://a?sentinelServiceName=locks", "redis+sentinel://"),
        ("redis-cluster://a?sentinelPassword=secret", "redis+sentinel://"),
        ("redis-cluster://a?node=b:secret", "parameter node"),
        ("redis-unix:///socket", "redis+unix://"),
        ("redis-://a", "redis://"),
    ] {
        let why = refused(url);
        assert!(why.contains(remedy) && !why.contains("secret"), "{url}: {why}");
    }
}

#[test]
fn credentials_callback_keeps_the_user_of_the_url() {
    let address = address("redis://me:old@h");
    let password = Login { user: None, password: Some("new".into()) };
    assert_eq!(who(&password.or_user_of(&address)), "me/new");
    let user = Login { user: Some("you".into()), password: None };
    assert_eq!(who(&user.or_user_of(&address)), "you/");
}

#[test]
fn unknown_parameter_is_named_by_its_position() {
    let why = refused(&format!("redis://h?db=1&password{SECRET}=x"));
    assert!(why.contains("parameter number 2") && !why.contains(SECRET), "{why}");
}

#[test]
fn certificates_without_encryption_are_refused() {
    let pem = || Pem::text("tls_roots", "x");
    assert!(address("redis://h").access.set_tls(None, None).is_ok());
    let why = address("redis://h").access.set_tls(Some(pem()), None).unwrap_err();
    assert!(why.contains("rediss://"), "{why}");
}

/// What is in every password of the properties.
const SECRET: &str = "Zq7x";

/// A password of many odd signs, unencoded, and pieces that may not be repeated.
fn passwords() -> impl Strategy<Value = String> {
    const PIECES: &[&str] = &[
        SECRET,
        SECRET,
        "@",
        ":",
        "/",
        "?",
        "#",
        "&",
        "=",
        "%",
        "%40",
        "+",
        " ",
        ",",
        "[",
        "]",
        "1",
        "//",
        "db=",
        "password=",
        "protocol=",
        "insecure",
        "redis://",
        "\\",
        "\"",
        "é",
    ];
    vec(select(PIECES), 0..9).prop_map(|pieces| SECRET.to_owned() + &pieces.concat())
}

/// URLs put together at random from the pieces that the parser looks for.
fn fragments() -> impl Strategy<Value = String> {
    const SCHEMES: &[&str] = &[
        "",
        "'",
        "redis://",
        "rediss://",
        "unix:",
        "redis+sentinel://",
        "rediss+cluster://",
        "sentinel://",
    ];
    const PIECES: &[&str] = &[
        "h",
        "h,",
        "1",
        ":",
        "/",
        "?",
        "&",
        "#",
        "@",
        ",",
        ";",
        "=",
        "%",
        "%ff",
        "[",
        "::1",
        "]",
        "'",
        "”",
        " ",
        "é",
        ";sentinel://",
        "?master_name=m",
        "&db=",
        "&longest_lease=",
        "1e400",
        "&ssl_ca_data=",
    ];
    (select(SCHEMES), vec(select(PIECES), 0..12))
        .prop_map(|(scheme, pieces)| scheme.to_owned() + &pieces.concat())
}

/// The bytes that a parsed URL keeps in hosts, names and logins.
fn size(topology: &mut Topology) -> usize {
    let access = topology.access_mut();
    let names = access.tls.iter().flat_map(|tls| &*tls.names).map(String::len).sum::<usize>();
    let login = who(&access.login).len();
    names + login + topology.to_string().len()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2000,
        rng_seed: proptest::test_runner::RngSeed::Fixed(6379),
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_text_gives_a_short_error_or_a_result_of_its_own_size(
        front in prop_oneof![4 => fragments(), 1 => any::<String>()],
        piece in select(&["h,", "x", "&db=1", ";sentinel://h", "%41", "@"][..]),
        repeats in select(&[0, 0, 1, 300][..]),
        back in select(&["", "h", "h/m", "?master_name=m"][..]),
    ) {
        let text = front + &piece.repeat(repeats) + back;
        for url in split_urls(&text) {
            match Topology::parse(&url) {
                Ok(mut read) => prop_assert!(size(&mut read) <= 64 + 6 * url.len(), "{}", url),
                Err(why) => prop_assert!(why.len() < 450, "{}", why),
            }
        }
    }

    #[test]
    fn password_behind_a_wrong_separator_is_never_shown(
        front in fragments(),
        separator in select(&[",", ";", "&", "?", " ", "/", "#"][..]),
        name in select(&["password", "Password", "pass", "sentinel_password"][..]),
        back in select(&["", ",ssl=True", "/0", "/m/0", "&db=1", "]"][..]),
    ) {
        let url = format!("{front}{separator}{name}={SECRET}{back}");
        let shown = Topology::parse(&url).map_or_else(|why| why, |read| read.to_string());
        prop_assert!(!shown.contains(SECRET), "{}: {}", url, shown);
    }

    #[test]
    fn login_is_the_one_that_was_told_or_refused(password in passwords(), kind in 0..4) {
        let url = match kind {
            0 => format!("redis://me:{password}@host/0"),
            1 => format!("redis+sentinel://me:{password}@host/service"),
            2 => format!("redis://host?username=me&password={password}"),
            _ => format!("unix://me:{password}@/host"),
        };
        // Behind the question mark these two separate, and a plus is a space.
        if kind == 2 && password.contains(['&', '#', '+']) {
            return Ok(());
        }
        match Topology::parse(&url) {
            Ok(mut read) => {
                let told = percent_decode_str(password.trim_end()).decode_utf8().unwrap();
                let password = percent_decode_str(&password).decode_utf8().unwrap();
                let login = who(&read.access_mut().login);
                prop_assert!(login == format!("me/{password}") || login == format!("me/{told}"), "{}: {}", url, login);
                prop_assert!(!read.to_string().contains(SECRET), "{}", read);
            }
            Err(why) => prop_assert!(!why.contains(SECRET), "{}: {}", url, why),
        }
    }

    #[test]
    fn error_repeats_no_password_however_odd_the_url(
        scheme in select(&["redis://", "redis:", "redis//", "http://", "", "unix://", "redis+cluster://"][..]),
        before in select(&[":", "me:", "me:1/", "h?password=", "h/x?pass=", "h?sentinel_password="][..]),
        password in passwords(),
        after in select(&["@", "@h", "@h:x", "@h/x", "@h?x=1", "@h:1:2", "@[h"][..]),
    ) {
        if let Err(why) = Topology::parse(&format!("{scheme}{before}{password}{after}")) {
            prop_assert!(!why.contains(SECRET), "{}", why);
        }
    }

    #[test]
    fn url_is_read_as_the_client_crate_reads_it(
        scheme in select(&["redis://", "valkey://", "Redis://", " redis://"][..]),
        login in select(&[
            "", "", "@", ":@", "me@", ":pw@", "me:pw@", "me:@", "a%40b:c%3Ad@", "a:b:c@", "a@b:c@", "%:%zz@",
            "a+b:c d@", "\u{e9}:\u{fc}@", "a:b/c@", "a:b?c@", "a:b#c@",
        ][..]),
        host in select(&["h", "b.c", "H-x_y", "127.0.0.1", "[::1]", "[0:0::AB]", "1", "", "a b", "a%20b"][..]),
        port in select(&["", "", ":", ":1", ":65535", ":65536", ":x"][..]),
        path in select(&["", "", "/", "/3", "/3/", "//3", "/+2", "/007", "/-1", "/x"][..]),
        end in select(&["", "", "?", "?protocol=3", "#", " ", "\n"][..]),
    ) {
        let url = [scheme, login, host, port, path, end].concat();
        let theirs = redis::IntoConnectionInfo::into_connection_info(&*url);
        let (Ok(theirs), Ok(Topology::Standalone(ours))) = (theirs, Topology::parse(&url)) else {
            return Ok(());
        };
        let (redis::ConnectionAddr::Tcp(host, port), Endpoint::Tcp(endpoint)) = (theirs.addr(), &ours.endpoint) else {
            panic!("{url} is no socket");
        };
        prop_assert_eq!((host, port), (&endpoint.host, &endpoint.port), "{}", url);
        prop_assert_eq!(settings_of(&theirs), told(&ours), "{}", url);
    }

    #[test]
    fn socket_is_read_as_the_client_crate_reads_it(
        scheme in select(&["unix:", "unix://", "redis+unix://", "valkey+unix://localhost"][..]),
        path in select(&["/s", "/run/a%20b", "/run/a@b:c", "/a,b/", "/\u{e9}", "s", ""][..]),
        user in select(&["", "user=me", "user=a%40b+c", "user=%26"][..]),
        password in select(&["", "&pass=pw", "&pass=a%2Bb=c", "&pass="][..]),
        database in select(&["", "&db=2", "&db=x"][..]),
    ) {
        let url = [scheme, path, "?", user, password, database].concat();
        let theirs = redis::IntoConnectionInfo::into_connection_info(&*url);
        let (Ok(theirs), Ok(Topology::Standalone(ours))) = (theirs, Topology::parse(&url)) else {
            return Ok(());
        };
        let (redis::ConnectionAddr::Unix(path), Endpoint::Unix(endpoint)) = (theirs.addr(), &ours.endpoint) else {
            panic!("{url} is a socket");
        };
        prop_assert_eq!(path, endpoint, "{}", url);
        prop_assert_eq!(settings_of(&theirs), told(&ours), "{}", url);
    }
}

/// Database, user and password.
type Told = (i64, Option<String>, Option<String>);

fn settings_of(theirs: &redis::ConnectionInfo) -> Told {
    let settings = theirs.redis_settings();
    let text = |text: Option<&str>| text.filter(|text| !text.is_empty()).map(str::to_owned);
    (settings.db(), text(settings.username()), text(settings.password()))
}

fn told(ours: &ServerAddress) -> Told {
    let Login { user, password } = ours.access.login.clone();
    (ours.access.database.into(), user, password)
}

#[test]
#[cfg(not(feature = "tls-rustls-no-provider"))]
fn tls_without_its_feature_names_both_features() {
    let why = Topology::parse("rediss://h").err().unwrap();
    assert!(why.contains("tls-rustls,") && why.contains("tls-rustls-no-provider"), "{why}");
}

#[test]
fn setting_of_a_lock_is_told_where_it_belongs_without_its_value() {
    let why = |word| super::query::parse(&format!("password=a&{word}")).err().unwrap();
    assert!(why("renew=true").starts_with("renew is a setting of the lock"));
    assert_eq!(why("renew=true"), why("renew=rest-of-a-password"));
}
