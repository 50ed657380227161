-- Appends to the history in KEYS[1], and publishes the entry on the channel with that name. `entry.rs` describes both.
-- KEYS[2] has the current epoch.
-- The arguments from ARGV[2] on are the most entries, the age limit ('' for none) and the time for which the key
-- outlasts its messages, both in milliseconds, and the message. Without a message, it clears the history.
local call, format, key = redis.call, string.format, KEYS[1]
local max_len, max_age, linger, message = ARGV[2], tonumber(ARGV[3]), tonumber(ARGV[4]), ARGV[5]
local MAX_SEQUENCE, MAX_NOTIFIED_BYTES = 65535, 1024 * 1024

local time = call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local last = call('XREVRANGE', key, '+', '-', 'COUNT', 1)[1]
local last_id, fields = last and last[1] or '0-0', last and last[2] or {}
local epoch, last_epoch = call('HGET', KEYS[2], 'epoch') or '', fields[2] or ''
-- The marker of a cleared history has no message, so missing it is no gap.
local previous = #fields == 4 and fields[4] or last_id

local function id_after(id)
  local ms, sequence = string.match(id, '(%d+)-(%d+)')
  ms, sequence = tonumber(ms), sequence + 1
  if now > ms or sequence > MAX_SEQUENCE then ms, sequence = math.max(now, ms + 1), 0 end
  return format('%d-%d', ms, sequence)
end

local id = id_after(last_id)
-- Redis may have lost later entries. An id that no entry has stands for them, so every subscriber gets a gap.
if epoch ~= last_epoch and epoch ~= '' and last_epoch ~= '' then previous, id = id, id_after(id) end

if not message then
  if not last then return id end
  -- The removal comes first, so that a full Redis accepts the marker.
  call('XTRIM', key, 'MAXLEN', 0)
  call('XADD', key, id, 'epoch', epoch, 'previous', previous)
  call('PEXPIREAT', key, format('%d', now + linger))
  return id
end

local expires = max_age and format('%d', now + max_age) or ''
call('XADD', key, 'MAXLEN', max_len, id, 'epoch', epoch, 'previous', previous, 'expires', expires, 'message', message)
if max_age then
  call('XTRIM', key, 'MINID', format('%d', now - max_age))
  call('PEXPIREAT', key, format('%d', now + max_age + linger))
else
  call('PERSIST', key)
end
-- Redis disconnects subscribers for large messages. An empty one makes them read the stream.
redis.pcall('PUBLISH', key, #message > MAX_NOTIFIED_BYTES and '' or format('%s %s %s ', id, previous, expires) .. message)
return id
