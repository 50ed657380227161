-- Renews the lease of ARGV[2] for ARGV[3] milliseconds. Tells what its owners have lost, and whose deadlines were
-- changed, after the moment ARGV[4], which is that of the latest heartbeat. ARGV[5] is the latest moment that the node
-- was told by any answer, ARGV[6] the epoch that it knows, '' for none, and behind a space the name for an epoch that
-- begins now (both in one argument: Redis closes a connection that is no longer authenticated without a reason when it
-- sends more than ten). An epoch is what one process makes of its data: when another process answers, or moments have
-- gone back, this Redis may have older data than nodes have seen. The first node that notices begins a new one. Nodes
-- that know another epoch lose their origins, so that they write again under new ones all that they have.
local EPOCH = 2 ^ 36
local origin, heard, told = ARGV[2], tonumber(ARGV[4]), tonumber(ARGV[5])
local known, drawn = string.match(ARGV[6], '^(%x*) (%x+)$')
local run, moment, epoch = run_id(), latest(), call('HGET', RUN, 'epoch')
-- A node without the right to ask which process answers begins no epoch for that, and does not make others begin one.
if not epoch or moment < told or (run ~= '' and call('HGET', RUN, 'id') ~= run) then
  epoch = drawn
  call('HSET', RUN, 'epoch', epoch, 'began', moment)
  if run ~= '' then call('HSET', RUN, 'id', run) end
  -- Moments grow over that too: they begin anew above all that was ever given.
  call('SET', meta .. 'seq', string.format('%d', (math.floor(math.max(moment, told) / EPOCH) + 1) * EPOCH))
end
if known ~= '' and known ~= epoch then end_origin(origin) end
local is_alive = call('ZSCORE', LEASES, origin) and 1 or 0
if is_alive == 1 then call('ZADD', LEASES, clock() + ARGV[3], origin) end
local lost, deadlines = {}, {}
local all = call('HGETALL', meta .. 'lost:' .. origin)
for i = 1, #all, 2 do
  if tonumber(all[i + 1]) <= heard then
    call('HDEL', meta .. 'lost:' .. origin, all[i])
  else
    table.insert(lost, all[i])
    table.insert(lost, all[i + 1])
  end
end
-- Of more than these an audit tells.
for _, key in ipairs(call('ZREVRANGEBYSCORE', DEADLINES, '+inf', '(' .. ARGV[4], 'LIMIT', 0, 1000)) do
  table.insert(deadlines, key)
  table.insert(deadlines, string.format('%d', deadline_of(key)))
end
return { is_alive, latest(), clock(), epoch, lost, deadlines }
