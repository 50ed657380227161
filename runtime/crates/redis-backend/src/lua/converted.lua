-- Records that the sessions of release 0.1 have been converted, also in a full Redis.
ignore_maxmemory()
return call('SET', meta .. 'nodes', 'converted')
