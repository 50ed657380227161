-- Moves a page of offline marks from KEYS[1] to KEYS[2], where a player's mark is the newer one. ARGV[2] is the cursor,
-- and the reply the next. Its first write is a removal, so it also runs in a full Redis.
local cursor, page = unpack(redis.call('HSCAN', KEYS[1], ARGV[2], 'COUNT', 100))
for i = 1, #page, 2 do
  redis.call('HDEL', KEYS[1], page[i])
  if redis.call('HEXISTS', KEYS[2], page[i]) == 0 then redis.call('HSET', KEYS[2], page[i], page[i + 1]) end
end
return cursor
