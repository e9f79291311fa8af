//! Tests that each error reply of a server or proxy becomes the right `Fault`.

use super::*;

#[test]
fn system_errors_of_twemproxy_are_an_outage() {
    for error in ["ERR unknown", "ERR Unknown error 512", "ERR Invalid argument"] {
        assert!(Fault::of_server(error).may_have_run(), "{error}");
    }
    assert!(Fault::of_server("ERR unknown command 'EVAL'").is_command_refusal());
}

#[test]
fn error_met_in_a_script_is_known_by_its_own_code() {
    let met = "@user_script: 24: -MISCONF Redis is configured to save";
    let call =
        "ERR Error running script (call to f_0): @user_script:9: @user_script: 9: -OOM no room";
    for (error, code) in [(met, "MISCONF"), (call, "OOM")] {
        let fault = Fault::of_server(error);
        assert_eq!((fault.kind, &*fault.code), (FaultKind::Refusing, code));
    }
}

#[test]
fn text_of_a_server_is_escaped_and_cut() {
    let text = "\x1b[2J\u{9b}\r\n\u{202e}".repeat(10_000);
    let full = Fault::of_server(&format!("OOM {text}"));
    assert!(full.message.contains(r"\u{1b}[2J") && full.message.contains("maxmemory"));
    let faults =
        [full, Fault::of_server(&text), Fault::unknown(&text), Fault::unknown("").at(&text)];
    for Fault { code, message, .. } in faults {
        assert!(code.len() < 40 && message.len() < 2100, "{} bytes", message.len());
        assert!(!format!("{code}{message}").contains(crate::text::is_terminal_control));
    }
}

#[test]
fn wrong_type_of_kvrocks_leads_to_no_fallback() {
    for code in ["ERR ", ""] {
        let fault = Fault::of_server(&format!("{code}Invalid argument: WRONGTYPE Operation"));
        assert_eq!(fault.kind, FaultKind::WrongType);
    }
}

#[test]
fn remedy_names_what_the_user_lacks() {
    let key = Fault::of_server("NOPERM No permissions to access a key");
    let command =
        Fault::of_server("NOPERM User app has no permissions to run the 'evalsha' command");
    assert!(!key.message.contains("+@scripting"), "{key}");
    assert!(command.message.contains("+@scripting"), "{command}");
    for fault in [key, command] {
        assert!(fault.message.contains("`redismutex doctor 'PREFIX*'` prints"), "{fault}");
    }
}

#[test]
fn denial_of_a_command_of_acknowledged_by_names_that_command() {
    for name in ["wait", "info"] {
        let fault = Fault::of_server(&format!("NOPERM no permissions to run the '{name}' command"));
        assert!(fault.message.ends_with(&format!("allow this user +{name}")), "{fault}");
    }
}

#[test]
fn words_in_the_middle_of_an_error_decide_nothing() {
    for error in
        ["ERR -OOM", "ERR Error running @user_script: 3: -OOM x", "ERR @user_script: x: -OOM x"]
    {
        assert_eq!(&*Fault::of_server(error).code, "ERR", "{error}");
    }
}

#[test]
fn unknown_command_is_told_without_its_arguments() {
    let error =
        "ERR unknown command 'EVALSHA', with args beginning with: 'f00' '4' 'key' 'owner token'";
    assert_eq!(Fault::of_server(error).message, "ERR unknown command 'EVALSHA'");
}

#[test]
fn refused_login_is_not_about_the_way() {
    let is_command_refusal = |error| Fault::of_server(error).is_command_refusal();
    assert!(is_command_refusal("NOPERM no permissions to run the 'evalsha' command"));
    assert!(!is_command_refusal("WRONGPASS invalid username-password pair or user is disabled."));
}

#[test]
fn only_a_permanent_refusal_leads_to_a_fallback() {
    for (error, is_permanent) in [
        ("ERR unknown command 'EVAL'", true),
        ("unsupported command 'eval'", true),
        ("ERR The user executing the script can't access at least one of the keys", true),
        ("ERR ACL failure in script: No permissions to access a key", true),
        ("CROSSSLOT Keys in request don't hash to the same slot", true),
        ("BUSY Redis is busy running a script", false),
        ("ERR Script killed by user with SCRIPT KILL...", false),
        ("ERR Connection refused", false),
        ("ERR command timed out", false),
        ("no upstream host", false),
    ] {
        assert_eq!(Fault::of_server(error).is_command_refusal(), is_permanent, "{error}");
    }
}

/// The texts are those of Redis 6.2 to 8.8, and of Valkey 9.
#[test]
fn outage_inside_a_script_is_the_same_outage_as_outside() {
    let down = "while the cluster is down";
    for (words, code) in [
        (&*format!("Script attempted to execute a command {down}"), "CLUSTERDOWN"),
        (
            &format!("Script attempted to execute a write command {down} and readonly"),
            "CLUSTERDOWN",
        ),
        (&format!("Can not execute a write command 'set' {down} and readonly"), "CLUSTERDOWN"),
        ("Script attempted to access a slot not served", "CLUSTERDOWN"),
        ("Script attempted to access a slot being trimmed", "TRYAGAIN"),
        (
            "Unable to execute command 'del' in script because undeclared keys were accessed \
             during rehashing of the slot",
            "TRYAGAIN",
        ),
        ("Can not execute the command on a stale replica", "MASTERDOWN"),
    ] {
        for error in [
            format!("ERR {words}"),
            format!("ERR {words} script: 0f, on @user_script:9."),
            format!("ERR scripts may not call TIME: ERR {words}"),
            format!("@user_script: 9: {words}"),
            format!(
                "ERR Error running script (call to f_0f): @user_script:9: @user_script: 9: {words}"
            ),
            words.to_owned(),
        ] {
            let fault = Fault::of_server(&error);
            assert_eq!((&*fault.code, fault.kind), (code, FaultKind::Refusing), "{error}");
            assert!(fault.message.contains(words) && !fault.is_command_refusal(), "{fault}");
        }
    }
    let denied = Fault::of_server("NOPERM no permissions to access the 'cluster is down' key");
    assert!(denied.is_acl_denial());
}

#[test]
fn protected_mode_is_no_refused_login() {
    let fault = Fault::of_server("DENIED Redis is running in protected mode");
    assert!(fault.is_auth_failure() && !fault.is_refused_login());
}

#[test]
fn words_in_front_leave_the_code_alone() {
    let fault = Fault::of_server("READONLY You can't write").at("redis://a:1/0");
    assert!(fault.is_from_replica() && fault.message.starts_with("redis://a:1/0: READONLY"));
}

#[test]
fn only_the_words_of_the_server_classify_a_fault() {
    type Question = fn(&Fault) -> bool;
    let cases: [(&str, &str, Question); 8] = [
        ("ERR", "cluster support disabled", Fault::is_outside_cluster),
        ("ERR", "max number of clients", Fault::is_client_limit),
        ("NOPERM", "to run the", Fault::is_acl_denial_of_command),
        ("NOPERM", "may not call TIME", Fault::denies_time),
        ("ERR", "compiling", Fault::is_compile_error),
        ("ERR wrong number", "script", Fault::is_command_refusal),
        ("ERR script", "non local key", Fault::is_misrouted_script),
        ("NOPERM", "EVALSHA", Fault::refuses_digests),
    ];
    for (error, words, question) in cases {
        assert!(question(&Fault::of_server(&format!("{error} {words}")).at("host")), "{words}");
        assert!(!question(&Fault::of_server(error).at(words).with_hint(words)), "{words}");
    }
}

#[test]
fn script_of_the_clock_raises_the_expected_words() {
    assert!(include_str!("../lua/clock.lua").contains(server_error::NO_TIME));
}

#[test]
fn denial_in_a_script_leads_to_doctor_in_the_words_of_each_version() {
    for error in [
        "ERR The user executing the script can't run this command or subcommand",
        "ERR ACL failure in script: User default has no permissions to run the 'set' command",
        "ERR ACL failure in script: No permissions to access a key",
    ] {
        assert!(Fault::of_server(error).message.contains("`redismutex doctor"), "{error}");
    }
}

#[test]
fn hint_is_no_part_of_the_address_of_a_redirect() {
    let moved = Fault::of_server("MOVED 3999 127.0.0.1:6381");
    assert_eq!(moved.redirect_address(), Some("127.0.0.1:6381"));
    assert_eq!(moved.in_cluster().redirect_address(), Some("127.0.0.1:6381"));
}

#[test]
fn fault_for_any_key_names_no_slot_and_no_key() {
    let general = |error: &str| Fault::of_server(error).at("URL").for_any_key().message;
    assert!(general("MOVED 3999 h:1").starts_with("URL: MOVED to h:1; hint: "));
    assert_eq!(general("ASK 1 h:1"), general("ASK 2 h:1"));
    assert_ne!(general("MOVED 1 h:1"), general("MOVED 1 h:2"));
    let denial =
        |key| general(&format!("NOPERM User u has no permissions to access the '{key}' key"));
    assert_eq!(denial("a"), denial("b"));
}

#[test]
fn facts_survive_joining() {
    let tls = Fault::not_sent("a; hint: x").of_rejected_certificate();
    let limit = Fault::not_sent("b").with_hint("x").with_hint("y").of_host_limit();
    let login = Fault::of_server("WRONGPASS no.").at("c");
    let sentinels = Fault::joined(FaultKind::NotSent, "none: ", [&tls, &limit, &login]);
    let quorum = Fault::joined(FaultKind::NotSent, "few: ", [&Fault::unknown("d"), &sentinels]);
    let quorum = quorum.at("URL").with_remedy_of_login("z");
    assert!(quorum.is_rejected_certificate() && quorum.is_host_limit());
    assert_eq!(quorum.message, "URL: few: d; none: a; b; c: WRONGPASS no; hint: x; y; z");
    assert_eq!(quorum.facts(), "URL: few: d; none: a; b; c: WRONGPASS no");
    assert_eq!(quorum.hint(), Some("x; y; z"));
}

#[test]
fn redirect_survives_joining() {
    let moved = Fault::of_server("MOVED 3999 h:1").at("URL").and(&Fault::unknown("a; hint: x"));
    let moved = moved.in_cluster().for_any_key();
    assert_eq!(moved.redirect_address(), Some("h:1"));
    assert_eq!(moved.message, format!("URL: MOVED to h:1; a; hint: {}; x", remedy::IN_CLUSTER));
}

#[test]
fn words_of_a_message_are_no_facts() {
    let words = format!("MOVED 1 h:1 invalid peer certificate {}", Remedy::Scheme.text());
    let fault = Fault::unknown(&words).in_cluster();
    assert!(!fault.is_rejected_certificate());
    assert_eq!((fault.redirect_address(), &fault.message), (None, &words));
}

#[test]
fn message_that_a_program_has_replaced_causes_no_panic() {
    for length in 0..60 {
        let fault = Fault { message: "é".repeat(length), ..Fault::of_server("MOVED 1 hh:1") };
        let joined = fault.clone().and(&fault).in_cluster().for_any_key().at("URL");
        assert!(joined.facts().starts_with("URL: "), "{joined}");
    }
}
