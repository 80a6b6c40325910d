local found = redis.pcall(ARGV[1], KEYS[1], ARGV[2])
return type(found) == 'string' or found == 1
