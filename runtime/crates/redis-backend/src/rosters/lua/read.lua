-- Reads a roster or its marks in KEYS[4], or counts. ARGV[5] is the action, and ARGV[6] a roster's name or a prefix.
-- The reply is the version of the latest write, a number of players, a cursor ('' at the end), and names with values.
local action, name = ARGV[5], ARGV[6]
local PAGE_BYTES, ENTRY_BYTES, NAMES_PER_PAGE = 256 * 1024, 32, 1000

-- A node that Redis does not let register knows no epoch, and may read all the same.
if known_epoch ~= '' and known_epoch ~= epoch then return redis.error_reply(STALE) end
local players = 0
if action == 'players' or action == 'roster' then
  local roster = open_roster(KEYS[4], name)
  if roster.is_recounted then
    ignore_maxmemory()
    store_counts(roster)
  end
  players = roster.players
end
if now < settles_at then return redis.error_reply(format('SETTLING %d', settles_at - now)) end

local cursor, entries = '', {}
local function add_fields(key, fields)
  if #fields == 0 then return end
  for i, value in ipairs(call('HMGET', key, unpack(fields))) do
    if value then entries[#entries + 1], entries[#entries + 2] = fields[i], value end
  end
end

if action == 'players' then
  add_fields(KEYS[4], { unpack(ARGV, 7) })
elseif action == 'counts' then
  -- ARGV[7] and ARGV[8] are the bounds.
  local names = call('ZRANGE', NAMES, ARGV[7], ARGV[8], 'BYLEX', 'LIMIT', 0, NAMES_PER_PAGE)
  add_fields(COUNTS, names)
  if #names == NAMES_PER_PAGE then cursor = '(' .. names[#names] end
else
  -- A small COUNT keeps large values from exceeding the size of a page much.
  local left = PAGE_BYTES
  cursor = ARGV[7]
  repeat
    local reply = call('HSCAN', KEYS[4], cursor, 'COUNT', 10)
    for _, text in ipairs(reply[2]) do
      entries[#entries + 1] = text
      left = left - #text - ENTRY_BYTES / 2
    end
    cursor = reply[1]
  until cursor == '0' or left <= 0
  if cursor == '0' then cursor = '' end
end
return { version, players, cursor, entries }
