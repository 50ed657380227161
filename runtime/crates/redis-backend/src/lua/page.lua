-- Scans a hash from cursor ARGV[2] until it has visited about ARGV[3] bytes. Returns the next cursor, and the fields
-- with their values, which are '' unless ARGV[4] is '1'. A small COUNT keeps large values from exceeding the size much.
local COUNT, FIELD_OVERHEAD_BYTES = 10, 32
local cursor, left, has_values, page = ARGV[2], tonumber(ARGV[3]), ARGV[4] == '1', {}
repeat
  local reply = call('HSCAN', KEYS[2], cursor, 'COUNT', COUNT)
  local found = reply[2]
  for i = 1, #found, 2 do
    left = left - #found[i] - #found[i + 1] - FIELD_OVERHEAD_BYTES
    page[#page + 1] = found[i]
    page[#page + 1] = has_values and found[i + 1] or ''
  end
  cursor = reply[1]
until cursor == '0' or left <= 0
return { cursor, page }
