-- Acquires the lease of node ARGV[2] for origin ARGV[3], for ARGV[4] milliseconds. Fails while another origin holds a
-- lease for that name, unless it is one of the node's own former origins (ARGV[5], separated by spaces), whose leases
-- can reappear when Redis loads an older data file.
local name, origin, formers = ARGV[2], ARGV[3], ' ' .. ARGV[5] .. ' '

-- The scripts of release 0.1 need a hash here to take a lease, so a string keeps those nodes out. Their sessions remain
-- to be converted while it is 'converting'.
local OLD_NODES = meta .. 'nodes'
if call('TYPE', OLD_NODES).ok ~= 'string' then
  local old = call('HGETALL', OLD_NODES)
  for i = 1, #old, 2 do
    local left = (tonumber(call('ZSCORE', LEASES, old[i])) or 0) - clock()
    if left > 0 then return redis.error_reply(string.format('OLDRELEASE %s, for another %d ms', old[i + 1], left)) end
  end
  ignore_maxmemory()
  for i = 1, #old, 2 do
    call('HSET', NODES, old[i], old[i + 1])
    end_origin(old[i])
  end
  call('SET', OLD_NODES, call('EXISTS', RUN, DEAD) > 0 and 'converting' or 'converted')
end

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
return { 1, current or '' }
