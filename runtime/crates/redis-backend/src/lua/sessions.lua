-- The sessions of rosters. This file follows `ownership.lua` in the scripts that end or restore them. The layouts of
-- references and of marks are those of a cluster, in `replica/presences/login.rs` and `mark.rs`.
--
-- A session that is away is a field without an owner. It has a deadline in `lingering:1`, and is listed with its player's
-- other such sessions.
local REFERENCE_DIGITS = 32
local LINGERING = meta .. 'lingering:1'

local function player_of(field) return string.sub(field, REFERENCE_DIGITS + 1) end
local function topic_of(key) return string.sub(key, #TOPICS + 1) end
local function away_fields_of(key, field) return LINGERING .. ':' .. slot_of(key, player_of(field)) end

-- The login in a session's reference, or nil for any other field.
local function login_of(key, field)
  if string.sub(key, 1, #TOPICS) ~= TOPICS then return nil end
  local first, rest, options = string.match(string.sub(field, 17, REFERENCE_DIGITS), '^([4-7])(%x+)(%x%x%x)$')
  if not first then return nil end
  options = tonumber(options, 16)
  local time = (first - 4) * 2 ^ 48 + tonumber('0x' .. rest)
  return { time = time, window = math.floor(options / 4) * 1000, is_marked = options % 2 == 1 }
end

local function is_kicked(key, field, login)
  local order = login and tonumber(call('HGET', KICKS, slot_of(topic_of(key), player_of(field))) or '')
  return order ~= nil and login.time <= order
end

local function keep_away(key, field, value, deadline)
  call('ZADD', LINGERING, string.format('%d', deadline), slot_of(key, field))
  call('SADD', away_fields_of(key, field), field)
  announce(key, field, 's', value)
end

-- Returns whether the session had a deadline.
local function clear_deadline(key, field)
  call('SREM', away_fields_of(key, field), field)
  return call('ZREM', LINGERING, slot_of(key, field)) == 1
end

-- The key and the field of the mark of a session's player, and its value.
local function mark_of(key, field)
  local marks, name = MARKS .. topic_of(key), string.rep('0', REFERENCE_DIGITS) .. player_of(field)
  return marks, name, call('HGET', marks, name) or ''
end

-- Leaves the mark of another session that is connected or has ended later. If this is the script's first write, a full
-- Redis gets the mark without its metadata.
local function write_end_mark(key, field, since, till, cause, value)
  local reference, marks, name, mark = string.sub(field, 1, REFERENCE_DIGITS), mark_of(key, field)
  local ended, ended_since = string.match(mark, '^end:1 (%x+) (%d+)')
  if ended then
    if ended ~= reference and tonumber(ended_since) > since then return end
  elseif mark ~= reference and call('HEXISTS', records_of(key), 'h' .. mark .. player_of(field)) == 1 then
    return
  end
  mark = string.format('end:1 %s %d %d %s', reference, since, till, cause)
  if not value or type(redis.pcall('HSET', marks, name, mark .. ' ' .. value)) == 'table' then
    ignore_maxmemory()
    call('HSET', marks, name, mark)
  end
  announce(marks, name)
end

-- Records that a session has lost its server, and returns whether it stays for its reconnect window. As in a cluster,
-- other sessions' metadata is reported only if that server `has_left`.
local function outlives_server(key, field, value, has_left)
  local login = login_of(key, field)
  if not login or is_kicked(key, field, login) then return false end
  local now, stays = clock(), login.window > 0
  if login.is_marked then
    local ended, cause = string.match(select(3, mark_of(key, field)), '^end:1 (%x+) %d+ %d+ (%S+)')
    if ended ~= string.sub(field, 1, REFERENCE_DIGITS) or cause == 'server-gone' then
      write_end_mark(key, field, now, now + login.window, 'server-gone', (stays or has_left) and value)
    end
  end
  if stays then keep_away(key, field, value, now + login.window) end
  return stays
end
