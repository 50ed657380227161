-- Writes the fields of new sessions to a presence topic, in order, each unless the topic has its `limit` players without
-- this one. `owner` is the node, and each request is five arguments: the suffix of its session, a field, a value, a limit,
-- and '1' if the player gets an offline mark.
-- Replies with one reply like that of `hset.lua` for each request, with no field added for a refusal.
local key = KEYS[2]
local REFERENCE_DIGITS = 32
local function player_of(name) return string.sub(name, REFERENCE_DIGITS + 1) end

local is_new = begin(key)
local sessions, deadline = call('HLEN', key), deadline_of(key)
-- The players are read at most once, and only if the sessions reach a limit.
local seen, players = nil, 0

local function count(field)
  local player = player_of(field)
  if not seen[player] then seen[player], players = true, players + 1 end
end

local function is_full(field, limit)
  if sessions < limit then return false end
  if not seen then
    seen = {}
    for _, name in ipairs(call('HKEYS', key)) do count(name) end
  end
  return players >= limit and not seen[player_of(field)]
end

local function mark(field)
  local marks, name = MARKS .. string.sub(key, #TOPICS + 1), string.rep('0', REFERENCE_DIGITS) .. player_of(field)
  call('HSET', marks, name, string.sub(field, 1, REFERENCE_DIGITS))
  announce(marks, name)
end

local replies = {}
for i = 2, #ARGV, 5 do
  local who, field, value, limit = owner .. ARGV[i], ARGV[i + 1], ARGV[i + 2], tonumber(ARGV[i + 3])
  if is_full(field, limit) then
    table.insert(replies, { 0, 0 })
  else
    if ARGV[i + 4] == '1' then mark(field) end
    call('HSET', key, field, value)
    announce(key, field, 'o', value)
    table.insert(replies, { 1, own(key, 'h' .. field, new_record(false), who, digest(value)), deadline, is_new })
    sessions, is_new = sessions + 1, 0
    if seen then count(field) end
  end
end
return replies
