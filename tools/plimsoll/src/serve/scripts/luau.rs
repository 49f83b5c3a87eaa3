//! Runs a script in Luau, with new globals for each message.

use super::limits::Watchdog;
use mlua::chunk::{ChunkMode, Compiler};
use mlua::{Error, Function, Lua, LuaOptions, StdLib, Table, Value};
use plimsoll_broker_core::script::protocol::{self, Answer, Input, Interpreter};
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::time::Duration;

const COMPILE_TIME: Duration = Duration::from_millis(200);
const RUN_TIME: Duration = Duration::from_millis(10);
const RUN_MEMORY: usize = 4 << 20;
/// Above this, garbage is collected between two messages, where it costs no script's time.
const IDLE_MEMORY: usize = 1 << 20;
/// The cache of compiled scripts is emptied above so many bytes.
const CACHE_BYTES: usize = 4 << 20;

/// All that a script can reach. Nothing here does I/O, reads a clock or keeps state.
const GLOBALS: &str = "assert bit32 error getmetatable ipairs math next pairs pcall rawequal rawget rawlen rawset select \
                       setmetatable string table tonumber tostring type typeof unpack utf8 xpcall";

pub(super) struct Luau {
    sandbox: Sandbox,
    watchdog: Watchdog,
    bytecode: HashMap<Vec<u8>, Rc<[u8]>>,
    cached_bytes: usize,
}

impl Luau {
    pub(super) fn new(watchdog: Watchdog) -> mlua::Result<Self> {
        Ok(Self { sandbox: Sandbox::new()?, watchdog, bytecode: HashMap::new(), cached_bytes: 0 })
    }

    fn limited<T>(&mut self, work: impl FnOnce(&Sandbox) -> mlua::Result<T>) -> Result<T, String> {
        self.sandbox.renew_memory().map_err(describe)?;
        self.watchdog.within(RUN_TIME, || work(&self.sandbox).map_err(describe))
    }
}

impl Interpreter for Luau {
    type Script = Rc<[u8]>;

    fn load(&mut self, source: &[u8]) -> Result<Self::Script, String> {
        if let Some(script) = self.bytecode.get(source) {
            return Ok(Rc::clone(script));
        }
        let compile = || Compiler::new().compile(source).map_err(describe);
        let script: Self::Script = self.watchdog.within(COMPILE_TIME, compile)?.into();
        self.limited(|sandbox| sandbox.hook(&script))?;
        if self.cached_bytes > CACHE_BYTES {
            (self.bytecode, self.cached_bytes) = (HashMap::new(), 0);
        }
        self.cached_bytes += source.len() + script.len();
        self.bytecode.insert(source.to_vec(), Rc::clone(&script));
        Ok(script)
    }

    fn run(&mut self, script: &Self::Script, input: Input, payload: &[u8]) -> Answer {
        self.limited(|sandbox| {
            attributes(sandbox.hook(script)?.call(sandbox.message(input, payload)?)?)
        })
    }
}

struct Sandbox {
    lua: Lua,
    /// The metatable of a script's globals.
    library: Table,
}

impl Sandbox {
    fn new() -> mlua::Result<Self> {
        let libraries = StdLib::BIT | StdLib::MATH | StdLib::STRING | StdLib::TABLE | StdLib::UTF8;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        lua.load("math.random, math.randomseed = nil, nil").exec()?;
        // This makes the libraries and the metatable of strings read-only.
        lua.sandbox(true)?;
        let allowed = lua.create_table()?;
        for name in GLOBALS.split_whitespace() {
            allowed.set(name, lua.globals().get::<Value>(name)?)?;
        }
        let library = lua.create_table_from([("__index", allowed)])?;
        Ok(Self { lua, library })
    }

    fn renew_memory(&self) -> mlua::Result<()> {
        if self.lua.used_memory() > IDLE_MEMORY {
            self.lua.set_memory_limit(0)?;
            self.lua.gc_collect()?;
        }
        self.lua.set_memory_limit(self.lua.used_memory() + RUN_MEMORY).map(drop)
    }

    /// Runs a script's top level, and gives the function that it defines.
    fn hook(&self, bytecode: &[u8]) -> mlua::Result<Function> {
        let globals = self.lua.create_table()?;
        globals.set_metatable(Some(self.library.clone()))?;
        let chunk = self.lua.load(bytecode).set_name("=script").set_mode(ChunkMode::Binary);
        chunk.set_environment(globals.clone()).exec()?;
        let hook = globals.raw_get("on_enqueue");
        hook.map_err(|_| {
            Error::runtime("the script must define the global function on_enqueue(msg)")
        })
    }

    fn message(&self, input: Input, payload: &[u8]) -> mlua::Result<Table> {
        let message = self.lua.create_table()?;
        // A header's first value counts, as in a throttle's key.
        message.raw_set(
            "headers",
            self.lua.create_table_from(Vec::from_iter(&input.headers).into_iter().rev())?,
        )?;
        message.raw_set("payload", self.lua.create_string(payload)?)?;
        message.raw_set("content_type", input.content_type)?;
        message.raw_set("fairness_key", input.fairness_key)?;
        message.raw_set("priority", input.priority)?;
        Ok(message)
    }
}

/// Reads a script's result. It is strict, because a typing error that meant "no attributes" would open a throttle.
fn attributes(result: Value) -> mlua::Result<BTreeMap<String, String>> {
    let wrong = || Error::runtime("on_enqueue must return { attributes = { name = value } } or {}");
    let mut found = BTreeMap::new();
    result.as_table().ok_or_else(wrong)?.for_each(|field: Value, table: Value| {
        let is_known = field.as_string().is_some_and(|field| field == "attributes");
        table.as_table().filter(|_| is_known).ok_or_else(wrong)?.for_each(|name: Value, value| {
            let name = name.as_string().ok_or_else(wrong)?.to_str()?.to_owned();
            let value = text(&value).ok_or_else(|| {
                Error::runtime(format!("attribute {name:?} must be UTF-8 text, a number or true"))
            })?;
            found.insert(name, value);
            protocol::check(&found).map_err(Error::runtime)
        })
    })?;
    Ok(found)
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(_) | Value::Integer(_) | Value::Number(_) | Value::Boolean(true) => {
            value.to_string().ok()
        }
        _ => None,
    }
}

fn describe(error: Error) -> String {
    match error {
        Error::MemoryError(_) => "the script took too much memory".to_owned(),
        Error::SyntaxError { message, .. } => format!("script:{message}"),
        // A stack trace follows the first line.
        Error::RuntimeError(text) => text.lines().next().unwrap_or_default().to_owned(),
        other => other.to_string(),
    }
}
