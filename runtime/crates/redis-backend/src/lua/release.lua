-- Removes about ARGV[3] entries of the owner ARGV[2]. Returns how many remain.
return drop_entries(ARGV[2], ARGV[3])
