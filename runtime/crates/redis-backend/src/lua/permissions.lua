-- Returns the ACL rules for the commands that the user lacks, without running any. ARGV has pairs: a number of
-- arguments, and commands separated by spaces. KEYS[1] stands for each argument.
local rules = {}
for i = 1, #ARGV, 2 do
  for name in string.gmatch(ARGV[i + 1], '%S+') do
    local words = {}
    for word in string.gmatch(name, '[^|]+') do table.insert(words, word) end
    for _ = 1, tonumber(ARGV[i]) do table.insert(words, KEYS[1]) end
    -- This fails for a command that was renamed, and in Redis 6.2.
    local is_known, is_allowed = pcall(redis.acl_check_cmd, unpack(words))
    if is_known and not is_allowed then table.insert(rules, '+' .. name) end
  end
end
return table.concat(rules, ' ')
