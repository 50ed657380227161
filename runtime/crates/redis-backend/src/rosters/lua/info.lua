-- The info of a roster, which is stored with its counts. Its sessions get a copy, from which their processes restore it.
-- Each login gets one, and so do about this many players at a change.
local INFORMED_PLAYERS = 32

local function time_of(info) return tonumber(match(info, '^%d+')) or 0 end

local function store_info(info)
  roster.info, roster.is_recounted, has_count_changed = info, true, true
end

local function inform(reference)
  if sub(reference, 1, 16) ~= process then return notify(reference, 'info' .. roster.info) end
  own_notices[#own_notices + 1] = reference .. 'info' .. roster.info
end

-- The later of the stored info and a session's copy replaces the other.
local function merge_info(reference, copy)
  if time_of(copy) > time_of(roster.info) then
    store_info(copy)
  elseif copy ~= roster.info then
    inform(reference)
  end
end

local function replace_info(value)
  store_info(format('%d ', math.max(stamp, time_of(roster.info) + 1)) .. value)
  local records = call('HSCAN', roster.key, 0, 'COUNT', INFORMED_PLAYERS)[2]
  for i = 2, math.min(#records, 2 * INFORMED_PLAYERS), 2 do
    inform(table.remove(parse_record(records[i])).reference)
  end
end
