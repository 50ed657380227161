-- Executes a batch of operations on sessions, if it has the process's next write number, ARGV[5]. `operation.rs`
-- describes them. ARGV[6] is their number. Each then is its number of arguments, its action, the index in KEYS of its
-- roster, which that roster's marks follow, the roster's name, a player, a reference, and the action's own arguments.
--
-- A session's flags are X if it is exclusive, W if it replaces those that are away, M if it writes marks, and R if it
-- has resumed a visit. It then has the time of that visit's login.
if known_epoch ~= epoch or tonumber(write_number) ~= ARGV[5] - 1 then return redis.error_reply(STALE) end

-- The numbers of `Outcome`.
local DONE, NO_SEAT, UNSETTLED, KICKED, REPLACED, MISSING, RESUMED = 0, 1, 2, 3, 4, 5, 6
-- Counts are announced for the prefixes of a name that end at so many of its first colons, and for the empty one.
local COUNT_LEVELS = 3
-- A new operation acts on all sessions that have arrived before it. Only one that is restored compares times.
local ALL = math.huge
-- The time of a drop is later than its call by up to this much.
local TRANSIT_TIME = 1000000

-- Each operation has a version. Unlike times, versions always increase.
local first_version = version + 1
local last_version = format('%d', version + ARGV[6])
local refusal = try('HSET', STATE, process, ARGV[5], 'version', last_version)
if type(refusal) ~= 'table' then
  refusal = nil
elseif find(refusal.err, 'OOM', 1, true) then
  ignore_maxmemory()
  call('HSET', STATE, process, ARGV[5], 'version', last_version)
else
  return refusal
end

-- A full Redis gets an end mark without its metadata.
local function meta_for_mark(meta) return not refusal and meta end

-- The first reference of a session's visit, and the name of that visit, as in `visit.rs`.
local function visit_of(reference, flags, meta) return has(flags, 'R') and sub(meta, 2, 33) or reference end
local function name_of(visit) return sub(redis.sha1hex(visit), 1, 20) end

-- For a client that tries to resume the visit.
local function store_cause(cause, reference, flags, meta)
  store_order(ORDERS, 'v' .. name_of(visit_of(reference, flags, meta)), stamp, cause)
end

-- The guard of a session that was swept may live.
local function is_swept(session)
  return session.till > 0 and (call('HGET', PROCESSES, sub(session.reference, 1, 16)) or '') == ''
end

-- Removes the sessions that a rule selects, and notifies their processes. With `is_cause`, their visits end by that.
local function evict(notice, is_evicted, is_cause)
  local evicted = 0
  for index = #sessions, 1, -1 do
    local session = sessions[index]
    if is_evicted(session) then
      remove(index)
      notify(session.reference, notice)
      if is_cause then store_cause(notice, session.reference, session.flags, session.meta) end
      evicted = evicted + 1
    end
  end
  return evicted
end

local function replace_exclusive_before(time, successor)
  local function is_earlier(it) return it ~= successor and it.till == 0 and it.time < time and has(it.flags, 'X') end
  if evict('replaced', is_earlier, true) > 0 then store_order(ORDERS, 'x', math.min(time, stamp)) end
end

local function end_away_before(time)
  evict('superseded', function(it) return it.till > 0 and it.since < time end)
end

-- Within a visit, the second half of a reference grows with each resume.
local function is_resumed(reference, flags, meta)
  local visit = visit_of(reference, flags, meta)
  for _, it in ipairs(sessions) do
    local is_later = has(it.flags, 'R') and (visit == reference or sub(it.reference, 17) > sub(reference, 17))
    if is_later and visit_of(it.reference, it.flags, it.meta) == visit then return true end
  end
  return order_of(ORDERS, 'r' .. reference) > 0
end

-- Ends the other sessions of a resumed one's visit. An order keeps a guard that lives from restoring its session.
local function end_predecessors(session)
  local visit = visit_of(session.reference, session.flags, session.meta)
  evict('resumed', function(it)
    if it == session or visit_of(it.reference, it.flags, it.meta) ~= visit then return false end
    if it.till == 0 or is_swept(it) then store_order(ORDERS, 'r' .. it.reference, stamp) end
    return true
  end)
end

local function has_login_after(time, flag)
  for _, it in ipairs(sessions) do
    if it.time > time and has(it.flags, flag) then return true end
  end
end

-- Before a roster has settled, no seat has been given away, so one that is restored needs no check.
local function is_full(limit) return #sessions == 0 and limit ~= '' and now >= settles_at and roster.players >= tonumber(limit) end

-- The player of a session that is away has been absent since it was last connected.
local function mark_as_ended(session, time)
  if session.till == 0 then
    if has(session.flags, 'M') then write_end_mark(session.reference, time, time, 'ended', meta_for_mark(session.meta)) end
    return
  end
  local mark, reference = read_mark()
  local head, tail = match(mark, '^(end:1 %x+ %d+) %d+ %S+(.*)$')
  if head then write_mark(head .. format(' %d ended', time / 1000) .. tail, reference) end
end

-- A session that has lost its server stays for its window. As in a cluster, only then is its metadata reported.
local function lose(session, index, window)
  if has(session.flags, 'M') then
    write_end_mark(session.reference, stamp, stamp + window, 'server-gone', window > 0 and meta_for_mark(session.meta))
  end
  if window > 0 then set_away(session, stamp, stamp + window) else remove(index) end
end

local actions = {}
-- Whether the batch writes something again, or removes what old data has brought back.
local is_repair = false

local function begin_session(reference, flags, meta, time)
  local session = insert(reference, flags, meta, time)
  call('HSET', INDEX, reference, subject)
  if has(flags, 'M') then write_mark(reference, reference) end
  if roster.info ~= '' then inform(reference) end
  return session
end

-- Returns whether the player has sessions that are away.
function actions.login(reference, flags, meta, limit)
  if refusal then error(refusal.err, 0) end
  if #sessions == 0 and limit ~= '' and now < settles_at then return UNSETTLED, settles_at - now end
  if is_full(limit) then return NO_SEAT end
  local session = begin_session(reference, flags, meta, stamp)
  if #sessions == 1 then return DONE end
  replace_exclusive_before(ALL, session)
  for _, it in ipairs(sessions) do
    if it.till > 0 then return DONE, 1 end
  end
  return DONE
end

-- Returns the time of the visit's login.
function actions.resume(reference, flags, meta, _, previous_reference)
  if refusal then error(refusal.err, 0) end
  local previous = session_of(previous_reference)
  if not previous then return MISSING end
  if has(previous.flags, 'X') and has_login_after(previous.time, '') then return REPLACED end
  end_predecessors(begin_session(reference, flags, meta, previous.time))
  return DONE, previous.time
end

function actions.restore(reference, flags, meta, limit, time, info)
  time, is_repair = tonumber(time), true
  local session, index = session_of(reference)
  local outcome
  if order_of(ORDERS, 'k') >= time then
    outcome = KICKED
    local notice = 'kicked' .. (call('HGET', REASONS, 'k' .. subject) or '')
    notify(reference, notice)
    store_cause(notice, reference, flags, meta)
  elseif has(flags, 'X') and (has_login_after(time, '') or order_of(ORDERS, 'x') > time) then
    outcome = REPLACED
    store_cause('replaced', reference, flags, meta)
  elseif is_resumed(reference, flags, meta) then
    outcome = RESUMED
  elseif is_full(limit) then
    outcome = NO_SEAT
  end
  if outcome then
    if session then remove(index) end
    return outcome
  end
  session = session or insert(reference, flags, meta, time)
  set_meta(session, meta)
  if session.till > 0 then
    call('ZREM', DEADLINES, reference .. subject)
    session.since, session.till = 0, 0
    record_change(session)
  end
  call('HSET', INDEX, reference, subject)
  merge_info(reference, info or '')
  if #sessions > 1 then
    if has(flags, 'R') then end_predecessors(session) end
    replace_exclusive_before(time, session)
    if has(flags, 'W') then end_away_before(time) end
  end
  if has(flags, 'M') then
    local _, marked, is_end = read_mark()
    local other = not is_end and session_of(marked)
    if not other or other.till > 0 or other.time < time then write_mark(reference, reference) end
  end
  return DONE
end

function actions.update(reference, flags, meta, limit, time)
  if refusal then error(refusal.err, 0) end
  local session = session_of(reference)
  if not session or session.till > 0 then return actions.restore(reference, flags, meta, limit, time) end
  set_meta(session, meta)
  return DONE
end

-- Returns 1 if the session is away, plus 2 if the mark is its own.
function actions.depart(reference, flags, meta, limit, time, mode, at, elapsed, window, cause, info)
  time, is_repair = tonumber(time), is_repair or mode == 'restore'
  local session, index = session_of(reference)
  -- If its first write has had effect, another could replace the mark of a session that has ended since.
  if mode == 'repeat' then mode = session and session.till == 0 and 'write' or 'verify' end
  -- Both are upper bounds: `at` is the node's estimate of this clock, and the operation may have waited to be sent.
  local since = math.min(tonumber(at), stamp - elapsed)
  local till = since + window
  local stays = till > stamp and (session or mode == 'restore' and not is_full(limit))
  if mode == 'verify' then
    stays, cause = stays and session.till > 0, ''
  elseif mode == 'unconfirmed' then
    if read_mark() ~= reference then cause = '' end
  elseif (mode == 'restore' or not session) and order_of(ORDERS, 'k') >= time then
    -- The kick has written the mark, unless that is lost.
    stays, cause = false, mode == 'restore' and cause ~= '' and 'ended' or ''
  elseif (mode == 'restore' or not session) and is_resumed(reference, flags, meta) then
    stays, cause = false, ''
  elseif stays and mode == 'restore' then
    stays = not has_login_after(since, 'W') and order_of(QUITS, '') <= since
  end
  if cause ~= '' and has(flags, 'M') then
    -- A sweep or a kick that had written the mark would also have ended this session.
    local is_in_order = mode == 'write' and session and session.till == 0
    write_end_mark(reference, since, stays and till or math.min(till, stamp), cause, meta_for_mark(meta),
      mode == 'restore' and since, is_in_order)
  end
  if not stays then
    if session then remove(index) end
    call('HDEL', INDEX, reference)
  elseif mode ~= 'verify' then
    session = session or insert(reference, flags, meta, time)
    set_meta(session, meta)
    set_away(session, since, till)
    if mode == 'restore' then
      call('HSET', INDEX, reference, subject)
      merge_info(reference, info)
      if has(flags, 'R') then end_predecessors(session) end
    end
  end
  return DONE, (stays and 1 or 0) + (has(flags, 'M') and select(2, read_mark()) == reference and 2 or 0)
end

-- The guard of a session that was swept may live, and must not restore it.
function actions.supersede()
  for _, it in ipairs(sessions) do
    if it.till > 0 and has(it.flags, 'X') then
      store_cause('replaced', it.reference, it.flags, it.meta)
      if is_swept(it) then store_order(ORDERS, 'x', it.time + 1) end
    end
  end
  end_away_before(ALL)
  return DONE
end

-- With a reference, it ends the player's sessions as a kick would, but only if that one is still away. An order that is
-- restored has its time. One that has waited to be sent spares later visits. Returns its age.
function actions.quit(reference, time, elapsed)
  is_repair = is_repair or time ~= ''
  time = tonumber(time) or stamp - elapsed + TRANSIT_TIME
  if reference ~= '' then
    local dropped = session_of(reference)
    if not dropped or dropped.till == 0 then return MISSING end
    mark_as_ended(dropped, stamp)
    evict('kicked', function(it) return it.till > 0 end)
  end
  end_away_before(time)
  store_order(QUITS, '', math.min(time, stamp))
  return DONE, math.max(stamp - time, 0)
end

-- Returns the number of sessions.
function actions.kick(_, time, reason)
  reason = reason or ''
  is_repair = is_repair or time ~= ''
  local function is_kicked(it) return it.time <= (tonumber(time) or ALL) end
  for _, it in ipairs(sessions) do
    if is_kicked(it) then mark_as_ended(it, tonumber(time) or stamp) end
  end
  store_order(ORDERS, 'k', tonumber(time) or stamp, reason)
  return DONE, evict('kicked' .. reason, is_kicked, true)
end

function actions.info(_, value)
  if refusal then error(refusal.err, 0) end
  if now < settles_at then return UNSETTLED, settles_at - now end
  if roster.players == 0 then return MISSING end
  replace_info(value)
  return DONE
end

function actions.sweep(reference, window)
  if call('HGET', PROCESSES, sub(reference, 1, 16)) ~= '' then return MISSING end
  local session, index = session_of(reference)
  if session and session.till == 0 then lose(session, index, tonumber(window)) end
  return DONE
end

function actions.expire(reference)
  local session, index = session_of(reference)
  if not session or session.till == 0 then
    call('ZREM', DEADLINES, reference .. subject)
  elseif session.till <= stamp then
    remove(index)
  else
    set_away(session, session.since, session.till)
  end
  return DONE
end

function actions.forget(reference)
  is_repair = true
  local session, index = session_of(reference)
  if session then remove(index) end
  if select(2, read_mark()) == reference then write_mark('', reference) end
  call('HDEL', INDEX, reference)
  return DONE
end

function actions.convert(reference, flags, meta, time, till, window)
  if session_of(reference) or has_login_after(tonumber(time), 'W') then return DONE end
  local session = insert(reference, flags, meta, tonumber(time))
  if till == '' then lose(session, #sessions, tonumber(window)) else set_away(session, session.time, tonumber(till)) end
  return DONE
end

function actions.mark(_, old, new)
  if read_mark() == old then write_mark(new, match(new, '^end:1 (%x+)')) end
  return DONE
end

function actions.check(reference, state, has_mark)
  local session = session_of(reference)
  local is_stored = state == '' or session and (session.till > 0) == (state == 'away')
    and call('HEXISTS', INDEX, reference) == 1 and call('ZSCORE', NAMES, roster.name)
  return is_stored and (has_mark == '' or select(2, read_mark()) == reference) and DONE or MISSING
end

local rosters, opened = {}, {}
local function execute(at, last)
  local index = ARGV[at + 2]
  if not rosters[index] then
    local new = open_roster(KEYS[tonumber(index)], ARGV[at + 3])
    new.marks, new.prefix = KEYS[index + 1], #new.name .. ':' .. new.name
    rosters[index], opened[#opened + 1] = new, new
  end
  read_record(rosters[index], ARGV[at + 4])
  return actions[ARGV[at + 1]](unpack(ARGV, at + 5, last))
end

-- Each operation has an outcome or an error message, a number, and the copies that are notified.
local results, at = {}, 7
stamp = now - 1
while at <= #ARGV do
  local last = at + ARGV[at]
  stamp, version = stamp + 1, version + 1
  has_record_changed, has_count_changed, has_mark_changed = false, false, false
  local _, outcome, number = pcall(execute, at, last)
  local filled = #results
  results[filled + 1] = type(outcome) == 'table' and outcome.err or outcome
  results[filled + 2] = number or 0
  results[filled + 3] = now < settles_at and 0
    or (has_record_changed and 1 or 0) + (has_count_changed and 2 or 0) + (has_mark_changed and 4 or 0)
  at = last + 1
end
store_all_records()

-- The rosters settle only when no node is repairing them any more.
if is_repair and now < settles_at and settles_at < now + SETTLING / 3 then
  call('HSET', STATE, 'settles', format('%d', now + SETTLING / 3))
end

for _, it in ipairs(opened) do
  -- Its name may have been evicted alone.
  local counts = (it.is_recounted or now < settles_at) and store_counts(it)
  if counts and now >= settles_at then
    local message, stop = notification(version, it.name, counts), 0
    for _ = 0, COUNT_LEVELS do
      publish(CHANNELS .. 'c:' .. sub(it.name, 1, stop), message)
      stop = find(it.name, ':', stop + 1, true)
      if not stop then break end
    end
  end
end
return { now, first_version, results, own_notices, is_unannounced and 1 or 0 }
