-- Changes the offline mark or the kick order in the field ARGV[2], if its value is ARGV[3] ('' for none). It gets the value ARGV[4], or
-- with '' is removed.
local key, field = KEYS[2], ARGV[2]
if (call('HGET', key, field) or '') ~= ARGV[3] then return 0 end
ignore_maxmemory()
if ARGV[4] == '' then call('HDEL', key, field) else call('HSET', key, field, ARGV[4]) end
announce(key, field)
return 1
