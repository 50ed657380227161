-- Lingering sessions: fields of a presence topic that have no owner, but a deadline. ARGV[2] is the action:
-- - 'begin' with a field, its value and milliseconds: the session lingers, if it still has its owner.
-- - 'end' with a field: the other lingering sessions of that field's player are removed. Returns their fields.
-- - 'expire' with a budget: those whose time has ended are removed. Returns the milliseconds until the next one's does,
--   or -1 if none is left.
local REFERENCE_DIGITS = 32
local LINGERING = meta .. 'lingering:1'

local function fields_of_player(key, field)
  return LINGERING .. ':' .. slot_of(key, string.sub(field, REFERENCE_DIGITS + 1))
end

local function remove(key, field)
  remove_entry(key, 'h' .. field)
  call('SREM', fields_of_player(key, field), field)
  call('ZREM', LINGERING, slot_of(key, field))
end

if ARGV[2] == 'expire' then
  local now = clock()
  for _, slot in ipairs(call('ZRANGEBYSCORE', LINGERING, '-inf', now, 'LIMIT', 0, ARGV[3])) do
    remove(parse_slot(slot))
  end
  local first = call('ZRANGEBYSCORE', LINGERING, '-inf', '+inf', 'WITHSCORES', 'LIMIT', 0, 1)[2]
  return first and math.max(tonumber(first) - now, 0) or -1
end

local key, field = KEYS[2], ARGV[3]
if ARGV[2] == 'end' then
  local removed = {}
  for _, other in ipairs(call('SMEMBERS', fields_of_player(key, field))) do
    if other ~= field then
      remove(key, other)
      removed[#removed + 1] = other
    end
  end
  return removed
end

local record, value = read_record(key, 'h' .. field), value_of(key, 'h' .. field)
if not record or not value then return 0 end
-- A full Redis refuses this first write, and the session then ends as usual.
call('ZADD', LINGERING, string.format('%d', clock() + ARGV[5]), slot_of(key, field))
call('SADD', fields_of_player(key, field), field)
erase_record(key, 'h' .. field, record)
if value ~= ARGV[4] then
  call('HSET', key, field, ARGV[4])
  announce(key, field)
end
return 1
