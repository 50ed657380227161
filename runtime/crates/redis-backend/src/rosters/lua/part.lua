-- What the scripts of rosters share. `keys.rs` describes the keys, and `record.rs` a player's record.
local call, try, format, match, sub = redis.call, redis.pcall, string.format, string.match, string.sub
local ARGV, tonumber, type, unpack = ARGV, tonumber, type, unpack
local STATE, COUNTS, NAMES = KEYS[1], KEYS[2], KEYS[3]
local process = sub(ARGV[1], 1, 16)
-- The prefix of all channels, the epoch that the node knows, and the settling time in microseconds.
local CHANNELS, known_epoch, SETTLING = ARGV[2], ARGV[3], tonumber(ARGV[4])

local epoch, settles_at, version, write_number = unpack(call('HMGET', STATE, 'epoch', 'settles', 'version', process))
local time = call('TIME')
local now = time[1] * 1000000 + time[2]
settles_at, version = tonumber(settles_at) or 0, tonumber(version) or 0
-- A step back of Redis' clock must not prolong the wait.
if settles_at > now + SETTLING * 20 then settles_at = 0 end

local STALE = 'STALE the node must register its sessions again'

-- Lets this script write although Redis is full, which it checks only until the first write, and never for a removal.
local function ignore_maxmemory() call('HDEL', STATE, '') end

-- An error would end the script between its writes.
local is_unannounced = false
local function publish(channel, message)
  if type(try('PUBLISH', channel, message)) == 'table' then is_unannounced = true end
end

-- Begins an epoch, in which all nodes write their sessions again. Until they have had time for that, no seat is decided
-- and nothing is read or announced.
local function declare_loss(cause)
  ignore_maxmemory()
  epoch, settles_at = format('%d', math.max(now, (tonumber(epoch) or 0) + 1)), now + SETTLING
  call('HSET', STATE, 'epoch', epoch, 'settles', format('%d', settles_at), 'index_at', format('%d', settles_at),
    'cause', cause)
  publish(CHANNELS .. 'events', '')
end

-- Returns a roster's name, counts and info. The info is empty, or its time, a space and its value. If the counts
-- disagree with its hash, one of the keys has been evicted.
local function open_roster(key, name)
  local players, stored = call('HLEN', key), call('HGET', COUNTS, name)
  local counted, sessions, info = 0, 0, ''
  if stored then counted, sessions, info = match(stored, '(%d+) (%d+) ?(.*)') end
  local roster = {
    key = key, name = name, players = players, sessions = tonumber(sessions), was_listed = stored,
    info = info, is_recounted = false, marks = false, prefix = false,
  }
  if tonumber(counted) ~= players then
    if now >= settles_at then declare_loss('a roster disagrees with its count') end
    roster.sessions, roster.is_recounted = players, true
  end
  return roster
end

local function store_counts(roster)
  if roster.players == 0 then
    call('HDEL', COUNTS, roster.name)
    call('ZREM', NAMES, roster.name)
    return '0 0'
  end
  local counts = format('%d %d', roster.players, math.max(roster.sessions, roster.players))
  if roster.info ~= '' then counts = counts .. ' ' .. roster.info end
  call('HSET', COUNTS, roster.name, counts)
  if not roster.was_listed or now < settles_at then call('ZADD', NAMES, 0, roster.name) end
  return counts
end
