//! Runs the scripts of simulated servers in Lua 5.4, which Dragonfly and Garnet embed.
//!
//! One program cannot link both Lua 5.1 and 5.4, so the interpreter is a child process that runs
//! `lua54.lua`. It reads one Lua expression from each line, and writes RESP.

use std::cell::RefCell;
use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};

use super::commands;
use super::keyspace::Keyspace;
use crate::{Reply, resp};

thread_local! {
    static INTERPRETER: RefCell<Option<Interpreter>> = const { RefCell::new(None) };
}

/// The child process that runs Lua 5.4.
struct Interpreter(Child);

/// Runs `test` with Lua 5.4 in all simulated servers of this thread.
///
/// A script that passes a number to a command fails: servers format numbers in different ways, such
/// as `1e+8` in Redis 7.2.0 to 7.2.4.
///
/// # Panics
/// If `lua5.4` is not on the PATH, or a script fails.
pub fn with_lua54<T>(test: impl FnOnce() -> T) -> T {
    let mut lua = Command::new("lua5.4");
    lua.arg(concat!("-e", include_str!("lua54.lua"))).stdin(Stdio::piped()).stdout(Stdio::piped());
    let lua = lua.spawn().expect("lua5.4 is needed: sudo apt-get install lua5.4");
    INTERPRETER.set(Some(Interpreter(lua)));
    let outcome = test();
    INTERPRETER.set(None);
    outcome
}

/// Runs a script; `None` outside of [`with_lua54`].
pub(super) fn run(
    state: &RefCell<Keyspace>,
    source: &str,
    keys: &[Vec<u8>],
    args: &[Vec<u8>],
) -> Option<Reply> {
    INTERPRETER.with_borrow_mut(|lua| {
        let lua = lua.as_mut()?;
        let [keys, args] = [keys, args].map(|words| table(words.iter().map(|word| string(word))));
        lua.write(&table([string(source.as_bytes()), keys, args].into_iter()));
        loop {
            let message = lua.read();
            let [Reply::Simple(kind), value] = message.parts() else { panic!("{message:?}") };
            match &**kind {
                "return" => return Some(value.clone()),
                "call" => {
                    let words: Vec<_> = value.parts().iter().map(word).collect();
                    lua.write(&expression(&commands::run(&mut state.borrow_mut(), &words)));
                }
                "sha1hex" => lua.write(&string(super::lua::sha1hex(word(value)).as_bytes())),
                _ => panic!("a script failed in Lua 5.4: {}", value.text().unwrap_or_default()),
            }
        }
    })
}

impl Interpreter {
    fn write(&mut self, expression: &str) {
        let stdin = self.0.stdin.as_mut().expect("it is piped");
        stdin.write_all(format!("{expression}\n").as_bytes()).expect("Lua runs");
    }

    fn read(&mut self) -> Reply {
        let stdout = self.0.stdout.as_mut().expect("it is piped");
        let (mut bytes, mut chunk) = (Vec::new(), [0; 4096]);
        loop {
            let count = stdout.read(&mut chunk).expect("Lua runs");
            assert!(count > 0, "Lua has ended");
            bytes.extend_from_slice(&chunk[..count]);
            if let Some((reply, _)) = resp::reply(&bytes).expect("Lua writes RESP") {
                return reply;
            }
        }
    }
}

impl Drop for Interpreter {
    fn drop(&mut self) {
        // `wait` closes stdin, which makes the interpreter exit.
        let _ = self.0.wait();
    }
}

fn word(argument: &Reply) -> &[u8] {
    match argument {
        Reply::Bulk(word) => word,
        other => panic!("a script passed {other:?} to a command: format it as a string"),
    }
}

/// A reply as a Lua expression. Integers become floats, which Lua 5.4 prints as `1.0`.
fn expression(reply: &Reply) -> String {
    match reply {
        Reply::Nil => "false".to_owned(),
        Reply::Int(number) => format!("{number}.0"),
        Reply::Bulk(text) => string(text),
        Reply::Simple(text) => format!("{{ok={}}}", string(text.as_bytes())),
        Reply::Error(text) => format!("{{err={}}}", string(text.as_bytes())),
        Reply::Array(parts) | Reply::Push(parts) => table(parts.iter().map(expression)),
    }
}

fn table(expressions: impl Iterator<Item = String>) -> String {
    format!("{{{}}}", expressions.collect::<Vec<_>>().join(","))
}

/// A Lua string literal. Lua understands the escapes of `escape_ascii`.
fn string(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes.escape_ascii())
}
