-- Ownership records. This file is prepended to every script; `scripts.rs` describes the key layout.
--
-- An entry is identified by a kind ('s' set member, 'h' hash field, 'v' string) and, except for a string, a name. Its
-- record in `rows:<key>` lists the owners, each with the moment of its last write, preceded by '1' if a counter also
-- has a shared part. An entry without a record is shared. `owned:<owner>` maps each slot (key and entry) to the owner's
-- contribution: '' for a member, '=' and a digest for a value, or a number for a counter. Moments are sequence numbers
-- that increase even across restarts and data loss (`renew.lua`), so they order any two writes.
local meta, call = KEYS[1], redis.call
-- The id of the sending process, the number of its connection, and the owner for which it writes ('' for none).
local sender, connection, owner = string.match(ARGV[1], '^(%x+) (%d+) (.*)$')
-- Lease expiry by origin; origin by name; name by origin; ended origins whose entries are being removed.
local LEASES, NAMES, NODES, DEAD = meta .. 'leases', meta .. 'names', meta .. 'nodes:2', meta .. 'dead'
-- The moment of the last expiry change of each key with ephemeral entries; the server's run id, the current epoch and
-- the moment at which it began.
local DEADLINES, RUN = meta .. 'deadlines', meta .. 'run'
-- The number of the sender's latest connection, once it has reconnected.
local CONNECTION = meta .. 'connection:1:' .. sender
local DAY_SECONDS = 86400

local function records_of(key) return meta .. 'rows:' .. key end
local function owned_by(who) return meta .. 'owned:' .. who end
local function origin_of(who) return string.match(who, '^[^#]+') end
local function slot_of(key, entry) return #key .. ':' .. key .. entry end
local function tick() return call('INCR', meta .. 'seq') end

-- Lets this script write although Redis has reached its `maxmemory`. Redis checks that limit only until a script's
-- first write, and never for a removal, even if it removes nothing.
local function ignore_maxmemory() call('ZREM', LEASES, '') end

-- Does that for the lease of a handler of offline events, each of which frees memory.
local function exempt_handler_lease(key)
  local prefix = meta .. 'offline-handler:1:'
  if string.sub(key, 1, #prefix) == prefix then ignore_maxmemory() end
end

-- Makes Redis refuse the scripts that are still in transit on the sender's earlier connections.
local function fence_earlier_connections()
  if connection == '1' then return end
  ignore_maxmemory()
  call('SET', CONNECTION, connection, 'EX', DAY_SECONDS)
end

local function parse_slot(slot)
  local length, start = string.match(slot, '^(%d+):()')
  return string.sub(slot, start, start + length - 1), string.sub(slot, start + length)
end

local function clock()
  local now = call('TIME')
  return now[1] * 1000 + math.floor(now[2] / 1000)
end

-- The moment of the latest write.
local function latest() return tonumber(call('GET', meta .. 'seq') or '0') end

-- The server's run id, which changes after a restart or a failover. '' if the ACL denies INFO.
local function run_id()
  local info = redis.pcall('INFO', 'server')
  return type(info) == 'string' and string.match(info, 'run_id:(%x+)') or ''
end

-- When a key expires, by Redis's clock; -1 for never.
local function deadline_of(key)
  local left = call('PTTL', key)
  if left < 0 then return -1 end
  return clock() + left
end

local function new_record(base) return { base = base, owners = {}, since = {} } end

local function read_record(key, entry)
  local text = call('HGET', records_of(key), entry)
  if not text then return nil end
  local record = new_record(string.sub(text, 1, 1) == '1')
  for who, moment in string.gmatch(string.sub(text, 2), '(%S+)@(%d+)') do
    table.insert(record.owners, who)
    record.since[who] = tonumber(moment)
  end
  return record
end

local function forget_unowned_key(key)
  if call('EXISTS', records_of(key)) == 0 then call('ZREM', DEADLINES, key) end
end

local function delete_record(key, entry)
  call('HDEL', records_of(key), entry)
  forget_unowned_key(key)
end

local function write_record(key, entry, record)
  if #record.owners == 0 then return delete_record(key, entry) end
  local parts = { record.base and '1' or '0' }
  for _, who in ipairs(record.owners) do table.insert(parts, string.format('%s@%d', who, record.since[who])) end
  call('HSET', records_of(key), entry, table.concat(parts, ' '))
end

local function index_of(record, who)
  for i, other in ipairs(record.owners) do if other == who then return i end end
end

-- Removes an entry's ownership. The owners' nodes are notified in their next heartbeat.
local function erase_record(key, entry, record)
  local slot = slot_of(key, entry)
  for _, who in ipairs(record.owners) do
    call('HDEL', owned_by(who), slot)
    call('HSET', meta .. 'lost:' .. origin_of(who), who .. ' ' .. slot, tick())
  end
  delete_record(key, entry)
end

-- Calls a command with many arguments, in batches that fit Lua's stack.
local function call_with(name, key, args)
  for first = 1, #args, 1000 do call(name, key, unpack(args, first, math.min(first + 999, #args))) end
end

-- Like erase_record for all entries of a key, with one moment and few commands, because a script blocks Redis.
local function erase_key(key)
  local moment, slots, lost = tick(), {}, {}
  local all = call('HGETALL', records_of(key))
  for i = 1, #all, 2 do
    local slot = slot_of(key, all[i])
    for who in string.gmatch(string.sub(all[i + 1], 2), '(%S+)@%d+') do
      local origin = origin_of(who)
      slots[who], lost[origin] = slots[who] or {}, lost[origin] or {}
      table.insert(slots[who], slot)
      table.insert(lost[origin], who .. ' ' .. slot)
      table.insert(lost[origin], moment)
    end
  end
  for who, of_owner in pairs(slots) do call_with('HDEL', owned_by(who), of_owner) end
  for origin, args in pairs(lost) do call_with('HSET', meta .. 'lost:' .. origin, args) end
  call('DEL', records_of(key))
  call('ZREM', DEADLINES, key)
end

-- Prepares a write. If the key expired or another program deleted it, clears its ownership records. Returns 1 if the
-- key does not exist.
local function begin(key)
  if call('EXISTS', key) == 1 then return 0 end
  if call('EXISTS', records_of(key)) == 1 then erase_key(key) end
  return 1
end

-- Adds an owner to an entry. Returns the moment of the write: the given one, or a new one.
local function own(key, entry, record, who, content, moment)
  local origin, slot = origin_of(who), slot_of(key, entry)
  moment = moment or tick()
  if not index_of(record, who) then table.insert(record.owners, who) end
  record.since[who] = moment
  write_record(key, entry, record)
  call('SADD', meta .. 'owners:' .. origin, who)
  if content then call('HSET', owned_by(who), slot, content) end
  call('HDEL', meta .. 'lost:' .. origin, who .. ' ' .. slot)
  return moment
end

-- The value of an entry, or nil if it does not exist or the key has another type.
local function value_of(key, entry)
  local kind, name, value = string.sub(entry, 1, 1), string.sub(entry, 2)
  if kind == 's' then
    value = redis.pcall('SISMEMBER', key, name)
    return value == 1 and '' or nil
  end
  if kind == 'h' then value = redis.pcall('HGET', key, name) else value = redis.pcall('GET', key) end
  return type(value) == 'string' and value or nil
end

local function remove_entry(key, entry)
  local kind, name = string.sub(entry, 1, 1), string.sub(entry, 2)
  if kind == 's' then redis.pcall('SREM', key, name)
  elseif kind == 'h' then redis.pcall('HDEL', key, name)
  else call('DEL', key) end
end

local function add_to(key, entry, by)
  if string.sub(entry, 1, 1) == 'h' then return redis.pcall('HINCRBY', key, string.sub(entry, 2), by) end
  return redis.pcall('INCRBY', key, by)
end

local function digest(value) return '=' .. redis.sha1hex(value) end

local function is_count(content) return string.match(content, '^%-?%d+$') ~= nil end

local function negated(count)
  if count == '0' then return count end
  return string.sub(count, 1, 1) == '-' and string.sub(count, 2) or '-' .. count
end

-- Whether another program has overwritten an owner's value.
local function is_overwritten(content, value)
  return string.sub(content, 1, 1) == '=' and digest(value) ~= content
end

-- Removes an owner's contribution to an entry, and the entry itself if nothing else remains. Adds its key to `keys` if
-- it deletes the record. Returns the size of the value that it has read.
local function drop_entry(who, slot, content, keys)
  call('HDEL', owned_by(who), slot)
  local key, entry = parse_slot(slot)
  local record = read_record(key, entry)
  local at = record and index_of(record, who)
  if not at then return 0 end
  table.remove(record.owners, at)
  local last, value = #record.owners == 0, value_of(key, entry)
  if not value then
    -- The entry has expired or was removed, or the key now has another type: there is nothing to remove.
  elseif string.sub(entry, 1, 1) == 's' then
    if last then remove_entry(key, entry) end
  elseif string.sub(content, 1, 1) == '=' then
    -- Do not remove a value that another program has written since.
    if not is_overwritten(content, value) then remove_entry(key, entry) end
  else
    add_to(key, entry, negated(content))
    if last and not record.base then remove_entry(key, entry) end
  end
  if last then
    call('HDEL', records_of(key), entry)
    keys[key] = true
  else
    write_record(key, entry, record)
  end
  return value and #value or 0
end

-- Removes owners and their entries, in order, until the budget is spent. Each owner costs one unit, and so do each
-- entry and each KiB of its value, which is read and hashed. Returns how many owners have nothing left.
local function drop_owners(owners, budget)
  local left, keys, by_origin, finished = tonumber(budget), {}, {}, 0
  local function drop_owner(who)
    local cursor = '0'
    repeat
      if left <= 0 then return false end
      local found = call('HSCAN', owned_by(who), cursor, 'COUNT', budget)
      cursor = found[1]
      for i = 1, #found[2], 2 do
        if left <= 0 then return false end
        left = left - 1 - drop_entry(who, found[2][i], found[2][i + 1], keys) / 1024
      end
    until cursor == '0'
    left = left - 1
    return true
  end
  for _, who in ipairs(owners) do
    if not drop_owner(who) then break end
    local origin = origin_of(who)
    by_origin[origin] = by_origin[origin] or {}
    table.insert(by_origin[origin], who)
    finished = finished + 1
  end
  for origin, of_origin in pairs(by_origin) do call_with('SREM', meta .. 'owners:' .. origin, of_origin) end
  for key in pairs(keys) do forget_unowned_key(key) end
  return finished
end

-- Ends an origin: further writes for it are rejected, and its entries will be swept.
local function end_origin(origin)
  call('ZREM', LEASES, origin)
  call('SADD', DEAD, origin)
end

-- Removes owners of an ended origin within a budget, and finally its records. Returns whether work remains.
local function bury(origin, budget)
  local owners = call('SRANDMEMBER', meta .. 'owners:' .. origin, budget)
  if #owners > 0 then
    drop_owners(owners, budget)
    return 1
  end
  local name = call('HGET', NODES, origin)
  if name and call('HGET', NAMES, name) == origin then call('HDEL', NAMES, name) end
  call('HDEL', NODES, origin)
  call('SREM', DEAD, origin)
  call('EXPIRE', meta .. 'lost:' .. origin, DAY_SECONDS)
  return 0
end

-- Calls a command with the arguments from ARGV[from] on, in batches that fit Lua's stack. Returns the sum of the
-- replies.
local function call_in_parts(name, key, from)
  local sum = 0
  for first = from, #ARGV, 1000 do
    sum = sum + call(name, key, unpack(ARGV, first, math.min(first + 999, #ARGV)))
  end
  return sum
end

if tonumber(call('GET', CONNECTION) or '1') > tonumber(connection) then
  return redis.error_reply('FENCED the node has replaced the connection on which it sent this command')
end
if owner ~= '' and not call('ZSCORE', LEASES, origin_of(owner)) then
  return redis.error_reply('LEASELOST the lease of ' .. origin_of(owner) .. ' has expired')
end
