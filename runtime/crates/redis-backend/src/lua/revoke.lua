-- Ends the origin ARGV[2] before its lease has expired, because its process has crashed.
if call('ZSCORE', LEASES, ARGV[2]) then end_origin(ARGV[2]) end
return 1
