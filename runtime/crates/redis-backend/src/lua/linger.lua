-- Ends sessions, or makes them away. ARGV[2] is the action, and all but 'expire' return the fields that they remove:
-- - 'depart' with a field, its value, the cause for its mark or '', the time at which its guard gave it up, the
--   milliseconds since then, those for which it may still be away, and a scope. The scope 'player' also ends its player's
--   sessions that are away, and 'unconfirmed' is for a login that may not have been written.
-- - 'login' with a field: the sessions of that field's player that are away end.
-- - 'end' with a field: if that session is away, they end as after a kick.
-- - 'kick' with a player, a login time, and the fields of that player's sessions.
-- - 'expire' with a budget: those whose time has ended are removed. Returns the milliseconds until the next one's does,
--   or -1 if none is left.
local removed = {}

local function remove(key, field)
  local record = read_record(key, 'h' .. field)
  remove_entry(key, 'h' .. field)
  if record then erase_record(key, 'h' .. field, record) else clear_deadline(key, field) end
  removed[#removed + 1] = field
end

local function remove_away(key, field)
  for _, other in ipairs(call('SMEMBERS', away_fields_of(key, field))) do
    if other ~= field then remove(key, other) end
  end
end

local function depart(key, field, value, cause, at, elapsed, left, scope)
  local now, login, stored = clock(), login_of(key, field), value_of(key, 'h' .. field)
  -- Both are upper bounds: `at` is the node's estimate of this clock, and the call may have waited for a connection.
  local since = math.min(at, now - elapsed)
  left = left - (now - elapsed - since)
  if is_kicked(key, field, login) then left, cause = 0, stored and 'ended' or '' end
  if scope == 'unconfirmed' and select(3, mark_of(key, field)) ~= string.sub(field, 1, REFERENCE_DIGITS) then cause = '' end
  local stays = stored and left > 0
  if cause ~= '' and login and login.is_marked then
    write_end_mark(key, field, since, stays and now + left or since, cause, value)
  end
  -- A session that is away takes little more memory, and only for a while.
  ignore_maxmemory()
  if stays then
    local record = read_record(key, 'h' .. field)
    if record then erase_record(key, 'h' .. field, record) end
    if stored ~= value then call('HSET', key, field, value) end
    keep_away(key, field, value, now + left)
  elseif stored then
    remove(key, field)
  end
  if scope == 'player' then remove_away(key, field) end
end

local function kick(key, field)
  local now, login, value = clock(), login_of(key, field), value_of(key, 'h' .. field)
  if not value then return end
  if not read_record(key, 'h' .. field) then
    -- Its player has been absent since it was last connected.
    local marks, name, mark = mark_of(key, field)
    local head, tail = string.match(mark, '^(end:1 %x+ %d+) %d+ %S+(.*)$')
    if head then
      ignore_maxmemory()
      call('HSET', marks, name, string.format('%s %d ended', head, now) .. tail)
      announce(marks, name)
    end
  elseif login and login.is_marked then
    write_end_mark(key, field, now, now, 'ended', value)
  end
  remove(key, field)
end

local action, key = ARGV[2], KEYS[2]
if action == 'expire' then
  local now = clock()
  for _, slot in ipairs(call('ZRANGEBYSCORE', LINGERING, '-inf', now, 'LIMIT', 0, ARGV[3])) do
    local topic_key, field = parse_slot(slot)
    remove_entry(topic_key, 'h' .. field)
    clear_deadline(topic_key, field)
  end
  local first = call('ZRANGEBYSCORE', LINGERING, '-inf', '+inf', 'WITHSCORES', 'LIMIT', 0, 1)[2]
  return first and math.max(tonumber(first) - now, 0) or -1
elseif action == 'depart' then
  depart(key, ARGV[3], ARGV[4], ARGV[5], tonumber(ARGV[6]), tonumber(ARGV[7]), tonumber(ARGV[8]), ARGV[9])
elseif action == 'login' then
  remove_away(key, ARGV[3])
elseif action == 'end' then
  local away = away_fields_of(key, ARGV[3])
  if call('SISMEMBER', away, ARGV[3]) == 1 then
    for _, field in ipairs(call('SMEMBERS', away)) do kick(key, field) end
  end
else
  for i = 5, #ARGV do kick(key, ARGV[i]) end
  local name = slot_of(topic_of(key), ARGV[3])
  if tonumber(ARGV[4]) > (tonumber(call('HGET', KICKS, name) or '') or 0) then
    ignore_maxmemory()
    call('HSET', KICKS, name, ARGV[4])
    announce(KICKS, name)
  end
end
return removed
