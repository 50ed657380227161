-- Acquires the lease of node ARGV[2] for origin ARGV[3], for ARGV[4] milliseconds. Fails while another origin holds a
-- lease for that name, unless it is one of the node's own former origins (ARGV[5], separated by spaces), whose leases
-- can reappear when Redis loads an older data file.
local name, origin, formers = ARGV[2], ARGV[3], ' ' .. ARGV[5] .. ' '
local current = call('HGET', NAMES, name)
if current and current ~= origin then
  local till = call('ZSCORE', LEASES, current)
  local is_own = string.find(formers, ' ' .. current .. ' ', 1, true)
  if till and tonumber(till) > clock() and not is_own then return { 0, till } end
  end_origin(current)
end
ignore_maxmemory()
-- A node that missed the reply retries with the same origin. That origin may have been ended since, but it can be
-- revived because nothing was written under it.
call('SREM', DEAD, origin)
call('HSET', NAMES, name, origin)
call('HSET', NODES, origin, name)
call('ZADD', LEASES, clock() + ARGV[4], origin)
return { 1, '' }
