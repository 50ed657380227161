-- Registers processes, and reports what is due. KEYS[6] is the session index of the process that the action is about.
local PROCESSES, DEADLINES, INDEX = KEYS[4], KEYS[5], KEYS[6]
local action = ARGV[5]
-- The deadlines keep this member, so that their eviction differs from having none.
local NEVER = ''
local OVERDUE_PER_CALL, INDEX_TIMEOUT = 256, 60 * 1000000

if action == 'register' then
  local origin, run, confirmed, number = ARGV[6], ARGV[7], tonumber(ARGV[8]), ARGV[9]
  -- A node that is leaving does not know the epoch of the leases.
  if run == '' then run = call('HGET', STATE, 'run') or '' end
  write_number = tonumber(write_number)
  -- It was delayed on an earlier connection.
  if write_number and write_number >= tonumber(number) then return redis.error_reply(STALE) end
  ignore_maxmemory()
  local has_lost_writes = epoch == known_epoch and write_number and write_number < confirmed
  local has_lost_keys = call('EXISTS', DEADLINES) == 0
    or epoch == known_epoch and write_number and call('HEXISTS', PROCESSES, process) == 0
  local cause = (not epoch or has_lost_keys) and 'keys are missing'
    or call('HGET', STATE, 'run') ~= run and 'it has restarted or failed over'
    or has_lost_writes and 'confirmed writes are missing'
  if cause then
    declare_loss(cause)
    -- A notification from before the loss may still be in transit, and must not seem newer.
    call('HSET', STATE, 'version', format('%d', math.max(version, now)))
  end
  call('HSET', STATE, 'run', run, process, number)
  call('ZADD', DEADLINES, '+inf', NEVER)
  call('HSET', PROCESSES, process, origin)
  call('PERSIST', INDEX)
  publish(CHANNELS .. 'events', '')
  return { epoch, math.max(settles_at - now, 0), write_number and 1 or 0, call('HGET', STATE, 'cause') or '' }
end

if known_epoch ~= epoch or not write_number then return redis.error_reply(STALE) end

if action == 'status' then
  if call('EXISTS', DEADLINES) == 0 or call('HEXISTS', PROCESSES, process) == 0 then return redis.error_reply(STALE) end
  local cutoff = format('%d', now - ARGV[6])
  local overdue = call('ZRANGEBYSCORE', DEADLINES, '-inf', cutoff, 'LIMIT', 0, OVERDUE_PER_CALL)
  local first = call('ZRANGEBYSCORE', DEADLINES, '-inf', '(+inf', 'WITHSCORES', 'LIMIT', #overdue, 1)[2]
  -- Another node takes over if this one has not finished in time.
  local must_index = now >= math.max(settles_at, tonumber(call('HGET', STATE, 'index_at')) or math.huge)
  if must_index then
    ignore_maxmemory()
    call('HSET', STATE, 'index_at', format('%d', now + INDEX_TIMEOUT))
  end
  return { overdue, first and math.max(first - cutoff, 0) or -1, must_index and 1 or 0 }
end

ignore_maxmemory()
local other = ARGV[6]
if action == 'lost' then
  if now >= settles_at then declare_loss('a session is missing') end
elseif action == 'indexed' then
  call('HDEL', STATE, 'index_at')
elseif action == 'unsubscribed' then
  call('HSET', STATE, 'unsubscribed:' .. process, format('%d', now))
elseif action == 'has_crashed' then
  -- A process that cannot subscribe reports that in each round.
  return (tonumber(call('HGET', STATE, 'unsubscribed:' .. other)) or 0) < now - ARGV[7] and 1 or 0
elseif action == 'claim' then
  -- Unless the process has a new lease, this makes Redis refuse its writes.
  if call('HGET', PROCESSES, other) ~= ARGV[7] then return 0 end
  call('HSET', PROCESSES, other, '')
  call('HDEL', STATE, other, 'unsubscribed:' .. other)
elseif action == 'release' then
  if call('HGET', PROCESSES, other) ~= '' then return 0 end
  call('HDEL', PROCESSES, other)
  -- If it returns while its sessions are away, it finds those that it has ended.
  call('EXPIRE', INDEX, ARGV[7])
elseif action == 'adopt' then
  if call('HEXISTS', PROCESSES, other) == 0 then call('HSET', PROCESSES, other, 'unknown') end
elseif action == 'leave' then
  call('HDEL', PROCESSES, process)
  call('HDEL', STATE, process, 'unsubscribed:' .. process)
  call('DEL', INDEX)
  publish(CHANNELS .. 'events', '')
end
return 1
