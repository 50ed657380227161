-- Removes the owners from ARGV[3] on, in order, within the budget ARGV[2]. Returns how many have nothing left.
return drop_owners({ unpack(ARGV, 3) }, ARGV[2])
