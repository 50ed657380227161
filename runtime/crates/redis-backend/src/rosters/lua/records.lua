-- The steps of `write.lua` on one player's record and offline mark. All times are microseconds of Redis' clock.
local PROCESSES, DEADLINES, INDEX, ORDERS, QUITS, REASONS = KEYS[4], KEYS[5], KEYS[6], KEYS[7], KEYS[8], KEYS[9]
local find = string.find
local MARK_FIELD_PREFIX = '00000000000000000000000000000000'
local CHANNEL_NAME_BYTES, MAX_NOTIFIED_BYTES = 256, 2 * 1024 * 1024

-- The roster and the player of the current operation, that player's sessions, and the operation's time.
local roster, player, sessions, stamp
-- The version of their last change that is not stored yet, and the roster and the player as one name.
local changed_at, subject
-- The copies that get a notification of the current operation, as in `operation.rs`.
local has_record_changed, has_count_changed, has_mark_changed
-- The notices for the calling process are also part of the reply, so that its guards end before its call returns.
local own_notices = {}

local function has(flags, flag) return find(flags, flag, 1, true) end

-- Redis disconnects subscribers for large messages. An empty one makes the copies read again.
local function notification(at, name, value)
  if #name + #value > MAX_NOTIFIED_BYTES then return '' end
  return format('%d %d:', at, #name) .. name .. value
end

local function notify(reference, notice)
  local owner = sub(reference, 1, 16)
  if owner == process then own_notices[#own_notices + 1] = reference .. notice end
  publish(CHANNELS .. 'to:' .. owner, reference .. notice)
end

-- A record with so many sessions is stored only once, at the end of the script. From the first such record on, the
-- notifications wait too, because a copy relies on their order.
local LARGE_RECORD = 16
local deferred, delayed = {}, nil

local function announce(at, name, of_subject, message)
  if delayed then
    delayed[#delayed + 1] = { at, name, of_subject, message }
  else
    publish(CHANNELS .. 'r:' .. name, message)
    publish(CHANNELS .. 'p:' .. of_subject, message)
  end
end

local function encode(it)
  if it.text then return it.text end
  local times = it.till == 0 and format(' %d 0 0 %d:', it.time, #it.meta)
    or format(' %d %d %d %d:', it.time, it.since, it.till, #it.meta)
  return it.reference .. it.flags .. times .. it.meta
end

local function store_record()
  if not changed_at then return end
  local record = sessions[1] and encode(sessions[1]) or ''
  if sessions[2] then
    local parts = { record }
    for i = 2, #sessions do parts[i] = encode(sessions[i]) end
    record = table.concat(parts)
  end
  if sessions[1] then call('HSET', roster.key, player, record) else call('HDEL', roster.key, player) end
  if now >= settles_at then
    local channel = #player > CHANNEL_NAME_BYTES and roster.prefix .. sub(player, 1, CHANNEL_NAME_BYTES) or subject
    announce(changed_at, roster.name, channel, notification(changed_at, player, record))
  end
  changed_at = nil
end

local function resume_record(of_subject)
  subject, roster, player, sessions, changed_at = of_subject, unpack(deferred[of_subject], 1, 4)
  deferred[of_subject] = nil
end

local function store_all_records()
  store_record()
  if not delayed then return end
  for of_subject in pairs(deferred) do
    resume_record(of_subject)
    store_record()
  end
  local notifications = delayed
  delayed = nil
  table.sort(notifications, function(a, b) return a[1] < b[1] end)
  for _, it in ipairs(notifications) do announce(unpack(it)) end
end

local function parse_record(record)
  local parsed, at = {}, 1
  while at <= #record do
    local flags, time, since, till, length, start = match(record, '^(%u*) (%d+) (%d+) (%d+) (%d+):()', at + 32)
    local stop = start + length - 1
    if till == '0' then since, till = 0, 0 end
    parsed[#parsed + 1] = {
      reference = sub(record, at, at + 31), flags = flags, time = tonumber(time), since = tonumber(since),
      till = tonumber(till), meta = sub(record, start, stop), text = sub(record, at, stop),
    }
    at = stop + 1
  end
  return parsed
end

-- Consecutive operations on one player share the read and the write.
local function read_record(of_roster, name)
  if of_roster == roster and name == player then return end
  if player and #sessions >= LARGE_RECORD then
    deferred[subject], delayed, changed_at = { roster, player, sessions, changed_at }, delayed or {}, nil
  end
  store_record()
  player = nil
  local of_subject = of_roster.prefix .. name
  if deferred[of_subject] then return resume_record(of_subject) end
  local stored = parse_record(call('HGET', of_roster.key, name) or '')
  roster, player, sessions, subject = of_roster, name, stored, of_subject
end

local function session_of(reference)
  for index = #sessions, 1, -1 do
    if sessions[index].reference == reference then return sessions[index], index end
  end
end

local function record_change(session)
  changed_at, has_record_changed, session.text = version, true, false
end

local function count(by)
  if #sessions == (by > 0 and 1 or 0) then roster.players = roster.players + by end
  if roster.players == 0 then roster.info = '' end
  roster.sessions, roster.is_recounted, has_count_changed = roster.sessions + by, true, true
end

local function insert(reference, flags, meta, time)
  local session = { reference = reference, flags = flags, meta = meta, time = time, since = 0, till = 0, text = false }
  sessions[#sessions + 1] = session
  record_change(session)
  count(1)
  return session
end

local function remove(index)
  local session = table.remove(sessions, index)
  if session.till > 0 then call('ZREM', DEADLINES, session.reference .. subject) end
  record_change(session)
  count(-1)
end

local function set_away(session, since, till)
  if session.since ~= since or session.till ~= till then record_change(session) end
  session.since, session.till = since, till
  call('ZADD', DEADLINES, format('%d', till), session.reference .. subject)
end

local function set_meta(session, meta)
  if session.meta ~= meta then record_change(session) end
  session.meta = meta
end

-- The time of the latest order of a kind, or zero.
local function order_of(key, kind) return tonumber(call('ZSCORE', key, kind .. subject)) or 0 end

-- Each new order removes up to two that have expired, and the key expires with its last.
local function store_order(key, kind, time, reason)
  local seconds = key == QUITS and 600 or 3600
  if time <= order_of(key, kind) then return end
  local expired = call('ZRANGEBYSCORE', key, '-inf', format('%d', now - seconds * 1000000), 'LIMIT', 0, 2)
  if expired[1] then
    call('ZREM', key, unpack(expired))
    if key == ORDERS then call('HDEL', REASONS, unpack(expired)) end
  end
  if reason == '' then
    call('HDEL', REASONS, kind .. subject)
  elseif reason then
    call('HSET', REASONS, kind .. subject, reason)
    call('EXPIRE', REASONS, seconds)
  end
  call('ZADD', key, format('%d', time), kind .. subject)
  call('EXPIRE', key, seconds)
end

-- The player's mark ('' for none), the session that it names, and for an end mark its time in milliseconds.
local function read_mark()
  local mark = call('HGET', roster.marks, MARK_FIELD_PREFIX .. player) or ''
  local reference, since = match(mark, '^end:1 (%x+) (%d+)')
  return mark, reference or mark, tonumber(since)
end

-- The process of an end mark that is removed or replaced no longer has to restore it.
local function write_mark(mark, reference)
  local field, old, old_reference, is_end = MARK_FIELD_PREFIX .. player, read_mark()
  if mark == old then return end
  if mark == '' then call('HDEL', roster.marks, field) else call('HSET', roster.marks, field, mark) end
  if is_end and old_reference ~= reference then notify(old_reference, 'handled') end
  has_mark_changed = true
  if now >= settles_at then publish(CHANNELS .. 'm:' .. roster.name, notification(version, field, mark)) end
end

-- Leaves the mark of another session that is connected or has ended later. In old data, a session that seems connected
-- may have ended, so it counts only if it began after `connected_after`. With `is_in_order`, the ends of this process
-- so far were earlier, whatever their estimated times say.
local function write_end_mark(reference, since, till, cause, meta, connected_after, is_in_order)
  local _, other, other_since = read_mark()
  if other ~= reference then
    local session = not other_since and session_of(other)
    local is_earlier = is_in_order and sub(other, 1, 16) == process
    if (other_since or 0) * 1000 > since and not is_earlier then return end
    if session and session.till == 0 and session.time > (connected_after or -1) then return end
  end
  write_mark(format('end:1 %s %d %d %s', reference, since / 1000, till / 1000, cause) .. (meta and ' ' .. meta or ''), reference)
end
