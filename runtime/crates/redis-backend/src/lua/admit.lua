-- Writes the field of a new session to a presence topic, unless the topic has `limit` players without this one. Replies
-- like `hset.lua`, with no field added for a refusal.
local key, field, value, limit = KEYS[2], ARGV[2], ARGV[3], tonumber(ARGV[4])
local REFERENCE_DIGITS = 32
local function player_of(name) return string.sub(name, REFERENCE_DIGITS + 1) end

local function is_full()
  if call('HLEN', key) < limit then return false end
  local seen, players = {}, 0
  for _, name in ipairs(call('HKEYS', key)) do
    local player = player_of(name)
    if not seen[player] then seen[player], players = true, players + 1 end
  end
  return players >= limit and not seen[player_of(field)]
end

local is_new = begin(key)
if is_full() then return { 0, 0 } end
call('HSET', key, field, value)
announce(key, field)
return { 1, own(key, 'h' .. field, new_record(false), owner, digest(value)), deadline_of(key), is_new }
