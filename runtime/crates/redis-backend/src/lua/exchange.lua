-- GETSET ('get') and compare-and-set ('cas'). ARGV[3] is the expected value and ARGV[4] the new one, each prefixed with
-- '='; '' means a missing key. ARGV[5] is the new value's TTL in seconds, or '' for none.
local key, new = KEYS[2], ARGV[4]
local old = call('GET', key)
if ARGV[2] == 'cas' and (old and '=' .. old or '') ~= ARGV[3] then return { 0, 0, -1, 0, '' } end
exempt_handler_lease(key)
if new == '' then
  call('DEL', key)
elseif ARGV[5] == '' then
  call('SET', key, string.sub(new, 2))
else
  call('SET', key, string.sub(new, 2), 'EX', ARGV[5])
end
if call('EXISTS', records_of(key)) == 1 then erase_key(key) end
return { 1, latest(), deadline_of(key), 1, old }
