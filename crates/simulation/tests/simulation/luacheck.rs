//! luacheck reads each Lua file with only its own includes.

use redismutex_core::protocol::{Gate, assemble};
use redismutex_testkit::is_installed;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

const PROTOCOL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../redismutex-core/src/protocol");

fn lua_files(path: PathBuf) -> Vec<String> {
    match path.read_dir() {
        Ok(entries) => entries.flat_map(|entry| lua_files(entry.unwrap().path())).collect(),
        Err(_) if path.extension().is_some_and(|it| it == "lua") => {
            vec![std::fs::read_to_string(path).unwrap()]
        }
        Err(_) => Vec::new(),
    }
}

/// luacheck's findings about global names, which are its warnings 1xx.
fn undefined_names(source: &str, globals: &str) -> String {
    let line = format!("- --formatter plain --std max --only 1 --read-globals {globals}");
    let mut command = Command::new("luacheck");
    command.args(line.split(' ')).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut luacheck = command.spawn().unwrap();
    luacheck.stdin.take().unwrap().write_all(source.as_bytes()).unwrap();
    String::from_utf8(luacheck.wait_with_output().unwrap().stdout).unwrap().trim().to_owned()
}

#[test]
fn no_file_uses_a_name_that_it_has_not_included() {
    if !is_installed("luacheck") {
        return;
    }
    assert!(undefined_names("return kept", "redis").contains("kept"));
    let files = lua_files(PROTOCOL.into());
    assert!(files.len() > 40);
    for file in files {
        let is_script =
            file.lines().any(|it| it.starts_with("return") || it.starts_with("--#script"));
        let globals = if is_script { "redis KEYS ARGV" } else { "redis KEYS" };
        let name = file.lines().next().unwrap();
        for gate in [Gate::Off, Gate::Server] {
            assert_eq!(undefined_names(&assemble(&file, gate), globals), "", "{name}");
        }
        let defines = |line: &str| {
            line.is_empty() || ["local ", "end", " ", "--"].iter().any(|it| line.starts_with(it))
        };
        assert!(is_script || file.lines().all(defines), "a part only defines: {name}");
    }
}
