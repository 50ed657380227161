-- Restores a node's entries, transferring them from its former origins ARGV[2] (separated by spaces) to origin ARGV[3].
-- Surviving entries change owner and get the node's latest value, missing entries are rewritten, and entries that
-- others have written since are left to them. From ARGV[4] on, each entry has six arguments: the session suffix; the
-- slot; 's', '=value' or 'ncount'; the moment of that write; the key's expiry time ('' for none); and the moment at
-- which that was observed. Returns pairs for the entries that the node has lost: the zero-based index, and a reason if
-- conflicting data is the cause. Any other error aborts the script, and the remaining entries are retried later.
local origin, lost, refusal = ARGV[3], {}, nil
if not call('ZSCORE', LEASES, origin) then
  return redis.error_reply('LEASELOST the lease of ' .. origin .. ' has expired')
end
-- A no-op write: a Redis that rejects writes because its memory or disk is full fails here, before any change.
call('ZINCRBY', LEASES, 0, origin)
-- Writes after this moment are missing from the data that Redis restarted with. Zero if it restarted empty.
local began = tonumber(call('HGET', RUN, 'began') or '0')

-- Returns the reason why an entry could not be written, if any.
local function obstacle(outcome)
  local why = type(outcome) == 'table' and outcome.err
  if not why then return nil end
  if not (string.find(why, 'WRONGTYPE') or string.find(why, 'not an integer') or string.find(why, 'overflow')) then refusal = outcome end
  return why
end

local function write_value(key, entry, value)
  if string.sub(entry, 1, 1) == 'h' then return redis.pcall('HSET', key, string.sub(entry, 2), value) end
  return redis.pcall('SET', key, value, 'KEEPTTL')
end

-- The contribution that is recorded for an owner that wrote this.
local function content_of(what, rest)
  if what == '=' then return digest(rest) end
  return rest
end

local function owner_in(record, suffix)
  if not record then return nil end
  for each in string.gmatch(origin .. ' ' .. ARGV[2], '%S+') do
    if index_of(record, each .. suffix) then return each .. suffix end
  end
end

local function was_taken(suffix, slot, moment)
  for each in string.gmatch(origin .. ' ' .. ARGV[2], '%S+') do
    local taken = call('HGET', meta .. 'lost:' .. each, each .. suffix .. ' ' .. slot)
    if taken and tonumber(taken) > moment then return true end
  end
  return false
end

-- Returns the moment of the owners' latest write, and whether all their contributions are counts.
local function summarize_owners(key, entry, record)
  local slot, newest, all_count = slot_of(key, entry), 0, true
  for _, who in ipairs(record.owners) do
    newest = math.max(newest, record.since[who])
    all_count = all_count and is_count(call('HGET', owned_by(who), slot) or '')
  end
  return newest, all_count
end

-- Takes over an existing entry that this node owned. It may be older than the node's latest write.
local function take_over(key, entry, record, was, is, what, rest, moment)
  local slot = slot_of(key, entry)
  local content, since, is_replaced = call('HGET', owned_by(was), slot), record.since[was], false
  if moment > since and what ~= 's' then
    local why
    if is_count(content) and is_count(rest) then
      why = obstacle(add_to(key, entry, negated(content))) or obstacle(add_to(key, entry, rest))
      content = rest
    elseif record.base or summarize_owners(key, entry, record) > moment then
      return 'CONFLICT other nodes have since incremented an older value'
    else
      why = obstacle(write_value(key, entry, rest))
      content, is_replaced = content_of(what, rest), true
    end
    if why then return why end
  end
  call('HDEL', owned_by(was), slot)
  table.remove(record.owners, index_of(record, was))
  if is_replaced then
    erase_record(key, entry, record)
    record = new_record(false)
  end
  own(key, entry, record, is, content, math.max(moment, since))
end

-- Rewrites a missing entry.
local function write_again(key, entry, is, what, rest, moment)
  local outcome
  if what == 's' then outcome = redis.pcall('SADD', key, string.sub(entry, 2))
  elseif what == 'n' then outcome = add_to(key, entry, rest)
  elseif entry == 'v' and call('EXISTS', key) == 1 then return 'WRONGTYPE the key holds another type'
  else outcome = write_value(key, entry, rest) end
  local why = obstacle(outcome)
  if why then return why end
  own(key, entry, new_record(false), is, content_of(what, rest), moment)
end

local function replace(key, entry, is, value, moment)
  local why = obstacle(write_value(key, entry, value))
  if why then return why end
  own(key, entry, new_record(false), is, digest(value), moment)
end

-- Adds this node's count, or a value that it set and others then incremented, to the existing counter.
local function join(key, entry, record, is, rest, moment)
  local slot, before = slot_of(key, entry), value_of(key, entry)
  local why = obstacle(add_to(key, entry, rest))
  if why then return why end
  for _, who in ipairs(record.owners) do
    if string.sub(call('HGET', owned_by(who), slot) or '', 1, 1) == '=' then call('HSET', owned_by(who), slot, before) end
  end
  own(key, entry, record, is, rest, moment)
end

-- Merges with an existing entry that this node did not own.
local function meet(key, entry, record, is, what, rest, moment)
  if not record then
    if what == 'n' then return join(key, entry, new_record(true), is, rest, moment) end
    -- It is unknown whether the entry predates the restart or was written since, and a newer write must survive.
    return what == 's' and '' or 'CONFLICT the entry has a value without an owner'
  end
  if what == 's' then
    own(key, entry, record, is, '', moment)
    return nil
  end
  local newest, all_count = summarize_owners(key, entry, record)
  if what == 'n' and (all_count or moment > newest) then return join(key, entry, record, is, rest, moment) end
  if what == '=' and moment > newest then
    erase_record(key, entry, record)
    return replace(key, entry, is, rest, moment)
  end
  if what == '=' and all_count and is_count(rest) then return join(key, entry, record, is, rest, moment) end
  return ''
end

-- Restores a key's expiry from the node's cache, unless Redis may have newer information.
local function restore_deadline(key, deadline, moment, existed, was)
  local known = call('ZSCORE', DEADLINES, key)
  local is_newer = known and moment > tonumber(known)
  local is_forgotten = not known and was and deadline ~= '' and began > 0 and moment > began and call('PTTL', key) == -1
  if existed and not is_newer and not is_forgotten then return end
  call('ZADD', DEADLINES, moment, key)
  if deadline ~= '' then call('PEXPIREAT', key, deadline) else call('PERSIST', key) end
end

local function reassert(suffix, slot, payload, moment, deadline, learned)
  local is, what, rest = origin .. suffix, string.sub(payload, 1, 1), string.sub(payload, 2)
  local key, entry = parse_slot(slot)
  local record, value, existed = read_record(key, entry), value_of(key, entry), call('EXISTS', key) == 1
  local was, why = owner_in(record, suffix), nil
  if not was and was_taken(suffix, slot, moment) then return '' end
  -- Redis has evicted the owner's contribution, which is then presumably its latest.
  if was and call('HEXISTS', owned_by(was), slot) == 0 then call('HSET', owned_by(was), slot, content_of(what, rest)) end
  if record and (not value or (was and is_overwritten(call('HGET', owned_by(was), slot), value))) then
    -- It has expired, or another program has removed or overwritten it.
    local is_older = was and record.since[was] >= moment
    erase_record(key, entry, record)
    if is_older then return '' end
    record, was = nil, nil
  end
  if was then
    why = take_over(key, entry, record, was, is, what, rest, moment)
  elseif value then
    why = meet(key, entry, record, is, what, rest, moment)
  elseif deadline ~= '' and tonumber(deadline) <= clock() then
    return ''
  else
    why = write_again(key, entry, is, what, rest, moment)
  end
  if not why then restore_deadline(key, deadline, learned, existed, was) end
  return why
end

for i = 4, #ARGV, 6 do
  local why = reassert(ARGV[i], ARGV[i + 1], ARGV[i + 2], tonumber(ARGV[i + 3]), ARGV[i + 4], tonumber(ARGV[i + 5]))
  if refusal then return refusal end
  if why then
    table.insert(lost, (i - 4) / 6)
    table.insert(lost, why)
  end
end
return lost
