//! The arguments and the `REDISMUTEX_*` variables that `run` passes to its command.

use crate::support::{Bench, long_lease, output, patience};

#[test]
fn dashes_of_the_command_are_its_own() {
    let bench = Bench::new("command");
    let said = |words: &[&str]| output(bench.run_words(words)).code(0).stdout;
    assert_eq!(said(&["k", "echo", "-n", "--help", "-w"]), "--help -w");
    assert_eq!(said(&["k", "--", "echo", "-c", "--", "x"]), "-c -- x\n");
    assert_eq!(said(&["-w", patience(), "k", "printf", "%s|", "a b", "", "$HOME"]), "a b||$HOME|");
    assert_eq!(said(&["k", "-c", "echo $((1 + 1)); printf x"]), "2\nx");

    let key = &*bench.key;
    let echo = ["run", key, "echo", "-n", "-w", "--json", "-c", "--", "x"];
    output(bench.program(&echo)).code(0).stdout_is("-w --json -c -- x");
    let sh = ["run", key, "--", "sh", "-c", "echo \"$0 $1\"", "-a", "--b"];
    output(bench.program(&sh)).code(0).stdout_is("-a --b\n");
}

#[test]
fn the_command_finds_its_lock_in_the_environment() {
    let bench = Bench::new("env");
    let script = "echo \"$REDISMUTEX_KEY\"; echo $REDISMUTEX_VALUE; echo $REDISMUTEX_FENCE; \
                  echo $REDISMUTEX_EXPIRES_AT; date +%s";
    let mut last_fence = 0;
    for _ in 0..2 {
        let words = ["--expiry", long_lease(), "some key", "-c", script];
        let printed = output(bench.run_words(&words)).code(0).stdout;
        let [key, value, fence, expires, now] = printed.lines().collect::<Vec<_>>()[..] else {
            panic!("{printed}")
        };
        assert_eq!(key, "some key");
        assert!(value.len() >= 32, "{value}");
        let [expires, now] = [expires, now].map(|time| time.parse::<f64>().unwrap());
        assert!(expires > now + 30.0 && expires < now + 62.0, "{expires} is soon after {now}");
        let fence: u64 = fence.parse().unwrap();
        assert!(fence > last_fence, "{fence} after {last_fence}");
        last_fence = fence;
    }
}
