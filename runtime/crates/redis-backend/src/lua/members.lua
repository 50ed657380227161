-- Lists the leases as triples: the node's name, its origin, and the remaining time in milliseconds.
local now, reply = clock(), {}
local leases = call('ZRANGE', LEASES, 0, -1, 'WITHSCORES')
for i = 1, #leases, 2 do
  table.insert(reply, call('HGET', NODES, leases[i]) or '')
  table.insert(reply, leases[i])
  table.insert(reply, string.format('%d', leases[i + 1] - now))
end
return reply
