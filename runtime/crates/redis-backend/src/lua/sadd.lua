local key, added, moment = KEYS[2], 0, 0
local is_new = begin(key)
local has_records = call('EXISTS', records_of(key)) == 1
if owner == '' then
  added = call_in_parts('SADD', key, 2)
  if has_records then
    for i = 2, #ARGV do
      local record = read_record(key, 's' .. ARGV[i])
      if record then erase_record(key, 's' .. ARGV[i], record) end
    end
  end
  return { added, 0 }
end
for i = 2, #ARGV do
  local entry = 's' .. ARGV[i]
  local is_added = call('SADD', key, ARGV[i])
  local record = read_record(key, entry)
  if is_added == 1 and record then
    erase_record(key, entry, record)
    record = nil
  end
  -- An existing member without a record is shared, and stays shared.
  if is_added == 1 or record then moment = own(key, entry, record or new_record(false), owner, '') end
  added = added + is_added
end
return { added, moment, deadline_of(key), is_new }
