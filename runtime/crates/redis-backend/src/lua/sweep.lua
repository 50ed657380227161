-- Removes entries of an ended origin, within the budget ARGV[2]. First it ends the origins whose lease had expired at
-- time ARGV[4] on Redis's clock, when the sweeper's origin ARGV[3] was renewed. The current time is not used, because
-- Redis may have stalled since then and kept live nodes from renewing. If the sweeper's own lease has expired, such a
-- stall is assumed and nothing is done. Returns whether work may remain.
local till = call('ZSCORE', LEASES, ARGV[3])
if not till or tonumber(till) <= clock() then return 0 end
for _, origin in ipairs(call('ZRANGEBYSCORE', LEASES, '-inf', ARGV[4], 'LIMIT', 0, 10)) do end_origin(origin) end
local origin = call('SRANDMEMBER', DEAD)
if not origin then return 0 end
bury(origin, ARGV[2])
return 1
