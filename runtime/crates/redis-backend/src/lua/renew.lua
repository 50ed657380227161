-- Renews the lease of origin ARGV[2] for ARGV[3] milliseconds. Returns the entries that its owners lost and the keys
-- whose expiry changed after moment ARGV[4], that of the previous heartbeat. ARGV[5] is the highest moment that the
-- node has seen in any reply. ARGV[6] is the epoch that it knows ('' for none), a space, and a name to use if a new
-- epoch begins. These share one argument because Redis closes an unauthenticated connection without an error message if
-- a command has more than ten.
--
-- An epoch is one server process's history of the data. If a different process responds, or the moments have gone
-- backwards, this Redis may have older data than nodes have seen. The first node to notice begins a new epoch. Nodes
-- that know a different epoch lose their origins, so they restore all their entries under new ones.
local EPOCH = 2 ^ 36
local origin, previous, highest = ARGV[2], tonumber(ARGV[4]), tonumber(ARGV[5])
local known, new_epoch = string.match(ARGV[6], '^(%x*) (%x+)$')
-- Without leases, nobody could remove the entries that fill Redis.
ignore_maxmemory()
fence_earlier_connections()
local run, moment, epoch = run_id(), latest(), call('HGET', RUN, 'epoch')
-- A node that may not read the run id neither begins an epoch because of that nor causes others to begin one.
if not epoch or moment < highest or (run ~= '' and call('HGET', RUN, 'id') ~= run) then
  epoch = new_epoch
  call('HSET', RUN, 'epoch', epoch, 'began', moment)
  if run ~= '' then call('HSET', RUN, 'id', run) end
  -- Keep moments monotonic across epochs by restarting above every moment issued so far.
  call('SET', meta .. 'seq', string.format('%d', (math.floor(math.max(moment, highest) / EPOCH) + 1) * EPOCH))
end
if known ~= '' and known ~= epoch then end_origin(origin) end
local is_alive = call('ZSCORE', LEASES, origin) and 1 or 0
if is_alive == 1 then call('ZADD', LEASES, clock() + ARGV[3], origin) end
local lost, deadlines = {}, {}
local all = call('HGETALL', meta .. 'lost:' .. origin)
for i = 1, #all, 2 do
  if tonumber(all[i + 1]) <= previous then
    call('HDEL', meta .. 'lost:' .. origin, all[i])
  else
    table.insert(lost, all[i])
    table.insert(lost, all[i + 1])
  end
end
-- Expiry changes beyond this limit are found by audits.
for _, key in ipairs(call('ZREVRANGEBYSCORE', DEADLINES, '+inf', '(' .. ARGV[4], 'LIMIT', 0, 1000)) do
  table.insert(deadlines, key)
  table.insert(deadlines, string.format('%d', deadline_of(key)))
end
return { is_alive, latest(), clock(), epoch, lost, deadlines }
