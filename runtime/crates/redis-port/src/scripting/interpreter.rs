//! A thread's Lua state, with its cache of compiled scripts.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use mlua::{Function, Lua, LuaOptions, LuaString, RegistryKey, StdLib, Table, Value};

use super::failure::{self, CHUNK_NAME, Failure};
use super::shebang::Declared;
use super::store::{Digest, MAX_SCRIPTS};
use super::{library, limits};
use crate::execution::context::Args;

/// The heap size that a state may keep between scripts, mostly for compiled code.
const MAX_IDLE_BYTES: usize = 16 * 1024 * 1024;

pub(super) struct Interpreter {
    compiled: BTreeMap<Digest, Script>,
    compile: Function,
    run: Function,
    /// The script's line at which the last uncaught error was raised.
    error_line: Rc<Cell<Option<usize>>>,
    lua: Lua,
}

pub(super) struct Script {
    function: RegistryKey,
    pub(super) declared: Declared,
}

impl Interpreter {
    pub(super) fn new() -> mlua::Result<Self> {
        let standard = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let lua = Lua::new_with(standard, LuaOptions::new())?;
        limits::install(&lua)?;
        let error_line = Rc::new(Cell::new(None));
        let line = Rc::clone(&error_line);
        let record_line = lua.create_function(move |lua, error: Value| {
            line.set(failure::current_line(lua));
            Ok(error)
        })?;
        let native = library::sandbox_functions(&lua)?;
        native.raw_set("record_line", record_line)?;
        let (compile, run) = lua
            .load(include_str!("sandbox.lua"))
            .set_name("=sandbox")
            .call((library::all(&lua)?, native))?;
        Ok(Self {
            compiled: BTreeMap::new(),
            compile,
            run,
            error_line,
            lua,
        })
    }

    pub(super) fn script(&self, digest: Digest) -> Option<&Script> {
        self.compiled.get(&digest)
    }

    /// Compiles a script's code and adds it to the cache.
    pub(super) fn compile(
        &mut self,
        digest: Digest,
        declared: Declared,
        code: &[u8],
    ) -> Result<(), Failure> {
        let (function, error): (Option<Function>, Value) =
            self.compile.call((LuaString::wrap(code), CHUNK_NAME))?;
        let function = function.ok_or_else(|| Failure::from_value(&self.lua, error))?;
        if self.compiled.len() >= MAX_SCRIPTS {
            // The next digest is as good as a random one.
            let next = self.compiled.range(digest..).chain(&self.compiled).next();
            if let Some(victim) = next.map(|(victim, _)| *victim) {
                self.compiled.remove(&victim);
            }
        }
        let function = self.lua.create_registry_value(function)?;
        self.compiled.insert(digest, Script { function, declared });
        Ok(())
    }

    pub(super) fn run(
        &self,
        script: &Script,
        keys: Args<'_>,
        args: Args<'_>,
    ) -> Result<Value, Failure> {
        self.error_line.set(None);
        library::reset();
        let call = (&script.function, self.list(keys)?, self.list(args)?);
        limits::reset_hook(&self.lua)?;
        match self.run.call(call)? {
            (true, result) => Ok(result),
            (false, error) => Err(Failure::from_value(&self.lua, error)),
        }
    }

    fn list(&self, items: Args<'_>) -> mlua::Result<Table> {
        self.lua
            .create_sequence_from(items.iter().map(LuaString::wrap))
    }

    pub(super) fn take_error_line(&self) -> Option<usize> {
        self.error_line.take()
    }

    /// The sandbox stops the garbage collector during a compilation, and a timeout can leave it
    /// stopped.
    pub(super) fn restart_collector(&self) {
        self.lua.gc_restart();
    }

    /// Frees a large heap after a script, and returns whether the state is small enough to keep.
    pub(super) fn shrink(&self) -> bool {
        let is_small = || self.lua.used_memory() <= MAX_IDLE_BYTES;
        is_small() || {
            self.lua.expire_registry_values();
            self.lua.gc_collect().is_ok() && is_small()
        }
    }
}
