-- Removes the owners from ARGV[3] on, in order, within the budget ARGV[2]. Returns how many have nothing left.
-- This may be the first script of a new connection, and no earlier write of these owners may follow it.
fence_earlier_connections()
return drop_owners({ unpack(ARGV, 3) }, ARGV[2])
