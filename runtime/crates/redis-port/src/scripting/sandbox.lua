-- The sandbox: builds the read-only environment that all scripts of a thread share.
--
-- The instruction hook cannot interrupt C code. A standard function is therefore exposed as it is
-- only if its running time is bounded by the size of the heap. The others are replaced, here or in
-- `library/`. Callbacks of a script are never called from Rust, which keeps the C stack shallow.
--
-- Arguments: the libraries written in Rust, by name, and the Rust functions that only this file uses.
local libraries, native = ...

local error, pcall, select, type, unpack = error, pcall, select, type, unpack
local caught, poll, scan = native.caught, native.poll, native.scan
local byte, sub = string.byte, string.sub
local concat, insert, remove, sort = table.concat, table.insert, table.remove, table.sort

local READ_ONLY = "Attempt to modify a readonly table"
local BYTECODE_MARK = 27
-- The compiler takes quadratic time for some input, so it gets the source in pieces of this size.
local SOURCE_PIECE_BYTES = 1024
-- From this many moved elements on, a call checks the deadline.
local LONG_SHIFT = 1000
-- More elements than fit into the heap. The length of a table with holes can be far larger.
local MAX_SHIFT = 2 ^ 22
local MAX_INDEX = 2 ^ 31 - 2

local function pick(source, names)
  local picked = {}
  for name in string.gmatch(names, "%S+") do
    picked[name] = assert(source[name], name)
  end
  return picked
end

local globals = pick(_G, [[
  _VERSION assert error gcinfo getmetatable ipairs next pairs rawequal select tonumber tostring type
]])
libraries.coroutine = pick(coroutine, "create running status yield")
libraries.table = pick(table, "concat getn maxn")
for name, standard in pairs({
  string = pick(string, "byte char format len lower reverse sub upper"),
  math = pick(math, [[
    abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 max min mod
    modf pi pow rad sin sinh sqrt tan tanh
  ]]),
}) do
  for key, value in pairs(standard) do
    libraries[name][key] = value
  end
end

local function bad_argument(position, name, expected, value)
  local message = "bad argument #%d to '%s' (%s expected, got %s)"
  error(message:format(position, name, expected, type(value)), 4)
end

local function check_type(value, expected, position, name)
  if type(value) ~= expected then
    bad_argument(position, name, expected, value)
  end
end

local function check_string(value, position, name)
  if type(value) ~= "string" and type(value) ~= "number" then
    bad_argument(position, name, "string", value)
  end
  return tostring(value)
end

local function check_number(value, position, name)
  return tonumber(value) or bad_argument(position, name, "number", value)
end

-- Read-only tables. Each is an empty proxy, so the functions that bypass metatables must know it.

local contents = {}

local function refuse_write()
  error(READ_ONLY, 2)
end

local hidden_metatable = {}

local function read_only(content, proxy)
  proxy = proxy or {}
  contents[proxy] = content
  return setmetatable(proxy, {
    __index = content,
    __newindex = refuse_write,
    __metatable = hidden_metatable,
  })
end

read_only({}, hidden_metatable)

local function check_writable(target, name)
  if type(target) ~= "table" then
    bad_argument(1, name, "table", target)
  elseif contents[target] then
    error(READ_ONLY, 3)
  end
end

function globals.rawget(target, key)
  return (rawget(contents[target] or target, key))
end

function globals.rawset(target, key, value)
  check_writable(target, "rawset")
  return (rawset(target, key, value))
end

function globals.setmetatable(target, metatable)
  check_writable(target, "setmetatable")
  return (setmetatable(target, metatable))
end

local environment = read_only(globals)

-- Errors. `caught` raises the timeout again, so that no loop can outlast it.

local function finish_pcall(is_ok, ...)
  if is_ok then
    return true, ...
  end
  local failure = caught((...))
  if type(failure) == "table" and type(rawget(failure, "err")) == "string" then
    return false, failure.err
  end
  return false, failure
end

function globals.pcall(...)
  return finish_pcall(pcall(...))
end

-- The handler runs after the stack has unwound. Lua would run it inside the hook that raised the
-- timeout, where hooks are disabled.
local function finish_xpcall(handler, is_ok, ...)
  if is_ok then
    return true, ...
  end
  local is_handled, result = pcall(handler, caught((...)))
  if is_handled then
    return false, result
  end
  return false, caught(result)
end

function globals.xpcall(body, handler)
  return finish_xpcall(handler, pcall(body))
end

-- Coroutines. Each counts its own instructions, so many short ones would never reach the hook.

local function finish_resume(is_ok, ...)
  if is_ok then
    return true, ...
  end
  return false, caught((...))
end

local function resume(...)
  poll()
  return finish_resume(coroutine.resume(...))
end

local function finish_wrapped(is_ok, ...)
  if not is_ok then
    error((...), 0)
  end
  return ...
end

libraries.coroutine.resume = resume

function libraries.coroutine.wrap(body)
  local thread = coroutine.create(body)
  return function(...)
    return finish_wrapped(resume(thread, ...))
  end
end

-- Compilation

local function compile(source, name)
  if byte(source) == BYTECODE_MARK then
    return nil, "scripts cannot load bytecode"
  end
  local position = 1 - SOURCE_PIECE_BYTES
  local function next_piece()
    poll()
    position = position + SOURCE_PIECE_BYTES
    return sub(source, position, position + SOURCE_PIECE_BYTES - 1)
  end
  -- Lua 5.1 has had bugs in which the collector frees objects that the parser still uses.
  collectgarbage("stop")
  local compiled, failure = load(next_piece, name)
  collectgarbage("restart")
  if not compiled then
    return nil, caught(failure)
  end
  return setfenv(compiled, environment)
end

function globals.loadstring(source, name)
  source = check_string(source, 1, "loadstring")
  return compile(source, check_string(name or source, 2, "loadstring"))
end

function globals.load(reader, name)
  check_type(reader, "function", 1, "load")
  local pieces = {}
  for piece in reader do
    if piece == "" then
      break
    end
    pieces[#pieces + 1] = piece
  end
  return compile(concat(pieces), check_string(name or "=(load)", 2, "load"))
end

-- The other options would change the collector for later scripts.
function globals.collectgarbage(option, size)
  if option ~= nil and option ~= "collect" and option ~= "count" and option ~= "step" then
    error("collectgarbage supports only 'collect', 'count' and 'step'", 2)
  end
  poll()
  return collectgarbage(option, size)
end

-- Tables

-- Lua 5.1 computes the number of results in an `int`, which can overflow.
function globals.unpack(list, first, last)
  if first == nil and last == nil then
    return unpack(list)
  end
  check_type(list, "table", 1, "unpack")
  first = check_number(first or 1, 2, "unpack")
  last = check_number(last or #list, 3, "unpack")
  if first > last then
    return
  elseif not (first >= -MAX_INDEX and last <= MAX_INDEX and last - first < MAX_INDEX) then
    error("too many results to unpack", 2)
  end
  return unpack(list, first, last)
end

local function check_shift(list, position, name)
  local moved = #list - position
  if not (moved <= MAX_SHIFT and position <= MAX_INDEX) then
    error("bad argument #2 to '" .. name .. "' (position out of bounds)", 3)
  elseif moved > LONG_SHIFT then
    poll()
  end
end

function libraries.table.insert(list, ...)
  if type(list) ~= "table" or contents[list] then
    check_writable(list, "insert")
  end
  if select("#", ...) == 2 then
    check_shift(list, check_number((...), 2, "insert"), "insert")
  end
  insert(list, ...)
end

function libraries.table.remove(list, position)
  check_writable(list, "remove")
  if position ~= nil then
    position = check_number(position, 2, "remove")
    if position < 1 or position > #list then
      return
    end
    check_shift(list, position, "remove")
  end
  return remove(list, position)
end

local function ascending(left, right)
  return left < right
end

-- The comparison is always a Lua function, so the hook runs.
function libraries.table.sort(list, is_before)
  check_writable(list, "sort")
  if is_before == nil then
    return sort(list, ascending)
  end
  check_type(is_before, "function", 2, "sort")
  sort(list, function(left, right)
    return (is_before(left, right))
  end)
end

function libraries.table.foreach(entries, visit)
  for key, value in pairs(entries) do
    local result = visit(key, value)
    if result ~= nil then
      return result
    end
  end
end

function libraries.table.foreachi(list, visit)
  for index = 1, #list do
    local result = visit(index, rawget(list, index))
    if result ~= nil then
      return result
    end
  end
end

-- Strings. `scan` returns a match's offsets from zero, with the end excluded, and then its captures.

function libraries.string.gmatch(text, pattern)
  text, pattern = check_string(text, 1, "gmatch"), check_string(pattern, 2, "gmatch")
  local from = 0
  local function advance(start, stop, ...)
    if start then
      from = stop > start and stop or stop + 1
      return ...
    end
  end
  return function()
    return advance(scan(text, pattern, from, false))
  end
end

libraries.string.gfind = libraries.string.gmatch

function libraries.string.gsub(text, pattern, replacement, limit)
  text, pattern = check_string(text, 1, "gsub"), check_string(pattern, 2, "gsub")
  limit = math.floor(check_number(limit or #text + 1, 4, "gsub"))
  local replace = replacement
  if type(replacement) == "table" then
    replace = function(key)
      return replacement[key]
    end
  elseif type(replacement) ~= "function" then
    return native.substitute(text, pattern, check_string(replacement, 3, "gsub"), limit)
  end
  if sub(pattern, 1, 1) == "^" then
    limit = math.min(limit, 1)
  end
  local pieces, count, copied, from = {}, 0, 0, 0
  local function append(start, stop, ...)
    if not start then
      return false
    end
    local value = replace(...) or sub(text, start + 1, stop)
    if type(value) ~= "string" and type(value) ~= "number" then
      error("invalid replacement value (a " .. type(value) .. ")", 3)
    end
    pieces[#pieces + 1] = sub(text, copied + 1, start)
    pieces[#pieces + 1] = value
    copied, from = stop, stop > start and stop or stop + 1
    return true
  end
  while count < limit and append(scan(text, pattern, from, true)) do
    count = count + 1
  end
  pieces[#pieces + 1] = sub(text, copied + 1)
  return concat(pieces), count
end

-- Integers, on systems where C's `long` has only 32 bits

if tonumber("100000000", 16) ~= 2 ^ 32 then
  local format, tonumber = string.format, tonumber

  function libraries.string.format(...)
    return (format(native.format_integers(...)))
  end

  function globals.tonumber(...)
    local text, base = ...
    local number = tonumber(...)
    if number and base and math.floor(base) ~= 10 then
      return native.parse_integer(text, base)
    end
    return number
  end
end

-- The environment

local cjson = libraries.cjson
function cjson.new()
  return globals.cjson
end

for name, library in pairs(libraries) do
  globals[name] = read_only(library)
end
globals._G = environment

local string_metatable = getmetatable("")
string_metatable.__index = libraries.string
string_metatable.__metatable = read_only({ __index = globals.string })

setmetatable(globals, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

local xpcall, record_line = xpcall, native.record_line

local function run(script, keys, arguments)
  globals.KEYS, globals.ARGV = keys, arguments
  local is_ok, result = xpcall(script, record_line)
  globals.KEYS, globals.ARGV = false, false
  return is_ok, result
end

return compile, run
