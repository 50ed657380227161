-- INCRBY or HINCRBY of the entry ARGV[2] by ARGV[3]. If ARGV[4] is not '', it sets the key's TTL in seconds, but
-- keeps one that a string has.
local key, entry, by, seconds, moment = KEYS[2], ARGV[2], ARGV[3], ARGV[4], 0
local slot, name = slot_of(key, entry), string.sub(entry, 2)
local is_field = string.sub(entry, 1, 1) == 'h'
local function read()
  if is_field then return call('HGET', key, name) end
  return call('GET', key)
end
local is_new = begin(key)
local before = read()
local outcome = add_to(key, entry, by)
if type(outcome) == 'table' then return outcome end
-- Read the sum as a string, because Lua numbers have only 53 bits of precision.
local sum, content = read(), ''
local record = read_record(key, entry)
if record and not before then
  erase_record(key, entry, record)
  record = nil
end
if record then
  -- An owner that set the value is from now on treated as having added it.
  for _, who in ipairs(record.owners) do
    if string.sub(call('HGET', owned_by(who), slot) or '', 1, 1) == '=' then call('HSET', owned_by(who), slot, before) end
  end
end
if owner ~= '' then
  local total = redis.pcall('HINCRBY', owned_by(owner), slot, by)
  if type(total) == 'table' then
    if not before then remove_entry(key, entry)
    elseif is_field then call('HSET', key, name, before)
    else call('SET', key, before, 'KEEPTTL') end
    return total
  end
  moment = own(key, entry, record or new_record(before and true or false), owner)
  content = call('HGET', owned_by(owner), slot)
elseif record and not record.base then
  record.base = true
  write_record(key, entry, record)
end
if seconds ~= '' and not is_field and deadline_of(key) >= 0 then seconds = '' end
if seconds ~= '' and tonumber(seconds) > 0 then
  call('EXPIRE', key, seconds)
  if call('EXISTS', records_of(key)) == 1 then
    moment = tick()
    call('ZADD', DEADLINES, moment, key)
  end
elseif seconds ~= '' then
  call('DEL', key)
  erase_key(key)
end
return { sum, moment, deadline_of(key), is_new, content }
