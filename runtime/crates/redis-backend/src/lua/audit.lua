-- Checks that owners still have the entries in their node's cache: a key may have expired, or another program may have
-- removed or overwritten it. ARGV[2] is the epoch that the node knows, followed by pairs of owner and slot. Returns the
-- latest moment and, for each pair, the key's expiry time or -2 if the entry is lost. The audit fails without a lease,
-- like a write, and on a different server process or epoch. If Redis has just lost data or swept this origin, the
-- entries were not removed deliberately and must all be restored.
local run = run_id()
if call('HGET', RUN, 'epoch') ~= ARGV[2] or (run ~= '' and call('HGET', RUN, 'id') ~= run) then
  return redis.error_reply('LEASELOST the Redis process or its data has changed since the lease was granted')
end

local function deadline_or_loss(who, slot)
  local key, entry = parse_slot(slot)
  local content, record, value = call('HGET', owned_by(who), slot), read_record(key, entry), value_of(key, entry)
  local is_owner = record and index_of(record, who)
  if is_owner and content and value and not is_overwritten(content, value) then return deadline_of(key) end
  -- If only others own the entry, leave their record intact.
  if is_owner then erase_record(key, entry, record) end
  call('HDEL', owned_by(who), slot)
  return -2
end

local reply = { latest() }
for i = 3, #ARGV, 2 do table.insert(reply, deadline_or_loss(ARGV[i], ARGV[i + 1])) end
return reply
