-- Adds or removes a player's session. Returns the room's players, or false if it is full.
local room, counts, sessions, statuses = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local name, step, seats, presence, status = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3]), ARGV[4], ARGV[5]

-- Returns whether it was the player's first session in the hash, or the last.
local function count(hash)
  local total = redis.call("HINCRBY", hash, name, step)
  if total == 0 then redis.call("HDEL", hash, name) end
  return total == math.max(step, 0)
end

if seats > 0 and redis.call("HEXISTS", room, name) == 0 and redis.call("HLEN", room) >= seats then return false end
if count(room) then
  redis.call("PUBLISH", room, presence)
  if string.sub(room, 1, 5) == "room:" then
    local players = redis.call("HINCRBY", counts, room, step)
    redis.call("PUBLISH", counts, cjson.encode({ rooms = { counts = { { topic = room, players = players } } } }))
  end
end
if count(sessions) or step > 0 then
  if step > 0 then redis.call("HSET", statuses, name, status) else redis.call("HDEL", statuses, name) end
  redis.call("PUBLISH", "status:" .. name, status)
end
return redis.call("HKEYS", room)
