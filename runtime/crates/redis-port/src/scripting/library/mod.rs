//! The Lua libraries that are written in Rust. `sandbox.lua` completes them and makes them
//! read-only.

mod bit;
mod json;
mod msgpack;
mod packing;
mod pattern;
mod random;
mod redis;
mod strings;
mod wide_integers;

use mlua::{Error, FromLuaMulti, IntoLuaMulti, Lua, Result, Table};

use super::{failure, limits};

/// The libraries by their global names.
pub(super) fn all(lua: &Lua) -> Result<Table> {
    lua.create_table_from([
        ("bit", bit::library(lua)?),
        ("cjson", json::library(lua)?),
        ("cmsgpack", msgpack::library(lua)?),
        ("math", random::library(lua)?),
        ("redis", redis::library(lua)?),
        ("string", strings::library(lua)?),
        ("struct", packing::library(lua)?),
    ])
}

/// The functions that the sandbox uses but scripts do not see.
pub(super) fn sandbox_functions(lua: &Lua) -> Result<Table> {
    Ok(Library::new(lua)?
        .function("caught", failure::caught)?
        .function("format_integers", wide_integers::format_integers)?
        .function("parse_integer", wide_integers::parse_integer)?
        .function("poll", |lua, ()| limits::poll(lua))?
        .function("scan", strings::scan)?
        .function("substitute", strings::substitute)?
        .table)
}

/// Undoes what the previous script has configured.
pub(super) fn reset() {
    json::reset();
    random::reset();
}

/// A table of functions under construction.
struct Library<'a> {
    lua: &'a Lua,
    table: Table,
}

impl<'a> Library<'a> {
    fn new(lua: &'a Lua) -> Result<Self> {
        let table = lua.create_table()?;
        Ok(Self { lua, table })
    }

    fn function<A: FromLuaMulti, R: IntoLuaMulti>(
        self,
        name: &str,
        function: impl Fn(&Lua, A) -> Result<R> + 'static,
    ) -> Result<Self> {
        self.table
            .raw_set(name, self.lua.create_function(function)?)?;
        Ok(self)
    }
}

fn bad_argument(position: usize, function: &str, reason: &str) -> Error {
    Error::runtime(format!(
        "bad argument #{position} to '{function}' ({reason})"
    ))
}
