-- SET with a TTL of ARGV[3] seconds ('' for none), and NX if ARGV[4] is '1'.
local key, value, moment = KEYS[2], ARGV[2], 0
local args = { 'SET', key, value }
if ARGV[3] ~= '' then
  table.insert(args, 'EX')
  table.insert(args, ARGV[3])
end
if ARGV[4] == '1' then table.insert(args, 'NX') end
exempt_handler_lease(key)
if not call(unpack(args)) then return { 0, 0 } end
if call('EXISTS', records_of(key)) == 1 then erase_key(key) end
if owner == '' then return { 1, latest() } end
moment = own(key, 'v', new_record(false), owner, digest(value))
if ARGV[3] ~= '' then call('ZADD', DEADLINES, moment, key) end
return { 1, moment, deadline_of(key), 1 }
