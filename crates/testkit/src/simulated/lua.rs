//! Runs scripts in Lua 5.1, with Redis's conversions between Lua values and replies.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt;
use std::rc::Rc;

use mlua::{BorrowedBytes, Function, Lua, LuaString, MultiValue, Table, Value};

use super::keyspace::Keyspace;
use super::{commands, denial, lua54};
use crate::Reply;

/// A server's loaded scripts and its keyspace.
pub(super) struct ScriptRunner {
    state: Rc<RefCell<Keyspace>>,
    /// The compiled functions, each with its source for Lua 5.4.
    loaded: Vec<(Function, Box<str>)>,
}

/// An interpreter and its compiled scripts. All servers of a thread can share it, because scripts
/// cannot set globals.
struct Interpreter {
    lua: Lua,
    compiled: RefCell<HashMap<String, Function>>,
    /// The keyspace of the running script.
    state: Rc<RefCell<Rc<RefCell<Keyspace>>>>,
}

thread_local! {
    static INTERPRETER: Interpreter = Interpreter::new();
}

/// An error reply to `redis.call`, which aborts the script.
#[derive(Debug)]
struct CallError(String);

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for CallError {}

/// As in Redis, a script may neither set globals nor read undefined ones.
const NO_GLOBALS: &str = "
setmetatable(_G, {
  __index = function(_, name) error('ERR Script attempted to access nonexistent global variable ' .. name) end,
  __newindex = function(_, name) error('ERR Attempt to modify a readonly table: ' .. name) end,
})";

impl Interpreter {
    fn new() -> Self {
        let (lua, state) = (Lua::new(), Rc::default());
        bind(&lua, Rc::clone(&state)).expect("a new interpreter takes our functions");
        Self { lua, compiled: RefCell::default(), state }
    }

    fn compile(&self, source: &str) -> Function {
        if let Some(function) = self.compiled.borrow().get(source) {
            return function.clone();
        }
        let function = self.lua.load(source).set_name("@user_script").into_function();
        let function = function.expect("the script compiles");
        self.compiled.borrow_mut().insert(source.to_owned(), function.clone());
        function
    }

    fn strings(&self, words: &[Vec<u8>]) -> mlua::Result<Table> {
        self.lua.create_sequence_from(words.iter().map(LuaString::wrap))
    }
}

/// The compiler's message, if `source` has a syntax error.
pub fn lua_syntax_error(source: &str) -> Option<String> {
    let compiled = INTERPRETER.with(|it| it.lua.load(source).into_function());
    compiled.err().map(|error| error.to_string())
}

impl ScriptRunner {
    pub(super) fn new(state: Rc<RefCell<Keyspace>>) -> Self {
        Self { state, loaded: Vec::new() }
    }

    pub(super) fn load(&mut self, source: &str) -> usize {
        self.loaded.push((INTERPRETER.with(|it| it.compile(source)), source.into()));
        self.loaded.len() - 1
    }

    pub(super) fn run(&self, script: usize, keys: &[Vec<u8>], args: &[Vec<u8>]) -> Reply {
        let (function, source) = &self.loaded[script];
        if let Some(reply) = lua54::run(&self.state, source, keys, args) {
            return reply;
        }
        let outcome = INTERPRETER.with(|interpreter| {
            interpreter.state.replace(self.state.clone());
            let globals = interpreter.lua.globals();
            globals.raw_set("KEYS", interpreter.strings(keys)?)?;
            globals.raw_set("ARGV", interpreter.strings(args)?)?;
            reply(function.call(())?)
        });
        outcome.unwrap_or_else(|error| match error.downcast_ref::<CallError>() {
            Some(CallError(text)) => Reply::Error(denial::raised(text)),
            None => panic!("a script failed: {error}"),
        })
    }
}

fn bind(lua: &Lua, state: Rc<RefCell<Rc<RefCell<Keyspace>>>>) -> mlua::Result<()> {
    let redis = lua.create_table()?;
    let format: Function = lua.globals().get::<Table>("string")?.get("format")?;
    for (name, raises) in [("call", true), ("pcall", false)] {
        let (state, format) = (state.clone(), format.clone());
        let call = move |lua: &Lua, args: MultiValue| {
            let words = args.iter().map(|arg| CommandArgument::of(arg, &format));
            let words = words.collect::<mlua::Result<Vec<_>>>()?;
            let words: Vec<_> = words.iter().map(CommandArgument::bytes).collect();
            match commands::run(&mut state.borrow().borrow_mut(), &words) {
                Reply::Error(text) if raises => Err(mlua::Error::external(CallError(text))),
                answer => value(lua, &answer),
            }
        };
        redis.set(name, lua.create_function(call)?)?;
    }
    let error = |lua: &Lua, text: LuaString| lua.create_table_from([("err", text)]);
    redis.set("error_reply", lua.create_function(error)?)?;
    let sha1 = |_: &Lua, text: LuaString| Ok(sha1hex(&text.as_bytes()));
    redis.set("sha1hex", lua.create_function(sha1)?)?;
    lua.globals().set("redis", redis)?;
    lua.load(NO_GLOBALS).exec()
}

pub(super) fn sha1hex(bytes: &[u8]) -> String {
    sha1_smol::Sha1::from(bytes).digest().to_string()
}

enum CommandArgument {
    Text(BorrowedBytes),
    Number(String),
}

impl CommandArgument {
    fn of(arg: &Value, format: &Function) -> mlua::Result<Self> {
        match arg {
            Value::String(text) => Ok(Self::Text(text.as_bytes())),
            Value::Integer(number) => Ok(Self::Number(number.to_string())),
            // Lua 5.1 has only floats. Redis prints integral values as integers, and others with 17
            // digits.
            Value::Number(number) if number.fract() == 0.0 && number.abs() < 9e15 => {
                Ok(Self::Number((*number as i64).to_string()))
            }
            Value::Number(number) => {
                let text = format.call::<LuaString>(("%.17g", *number));
                text.map(|text| Self::Text(text.as_bytes()))
            }
            other => panic!("a command of a script takes strings and numbers, not {other:?}"),
        }
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text,
            Self::Number(text) => text.as_bytes(),
        }
    }
}

fn value(lua: &Lua, answer: &Reply) -> mlua::Result<Value> {
    Ok(match answer {
        Reply::Nil => Value::Boolean(false),
        Reply::Int(number) => Value::Number(*number as f64),
        Reply::Bulk(text) => Value::String(lua.create_string(text)?),
        Reply::Simple(text) => Value::Table(lua.create_table_from([("ok", text.as_str())])?),
        Reply::Error(text) => Value::Table(lua.create_table_from([("err", text.as_str())])?),
        Reply::Array(parts) | Reply::Push(parts) => {
            let parts = parts.iter().map(|part| value(lua, part));
            Value::Table(lua.create_sequence_from(parts.collect::<mlua::Result<Vec<_>>>()?)?)
        }
    })
}

fn reply(returned: Value) -> mlua::Result<Reply> {
    Ok(match returned {
        Value::Nil | Value::Boolean(false) => Reply::Nil,
        Value::Boolean(true) => Reply::Int(1),
        Value::Integer(number) => Reply::Int(number),
        // Redis drops the fraction.
        Value::Number(number) => Reply::Int(number as i64),
        Value::String(text) => Reply::Bulk(text.as_bytes().to_vec()),
        Value::Table(table) => table_reply(&table)?,
        other => panic!("a script returned {other:?}"),
    })
}

fn table_reply(table: &Table) -> mlua::Result<Reply> {
    if let Some(error) = table.raw_get::<Option<String>>("err")? {
        return Ok(Reply::Error(error));
    }
    if let Some(status) = table.raw_get::<Option<String>>("ok")? {
        return Ok(Reply::Simple(status));
    }
    let mut parts = Vec::new();
    // An array ends at its first nil.
    loop {
        match table.raw_get::<Value>(parts.len() + 1)? {
            Value::Nil => return Ok(Reply::Array(parts)),
            part => parts.push(reply(part)?),
        }
    }
}
