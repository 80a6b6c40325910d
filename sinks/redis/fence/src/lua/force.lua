redis.pcall('EXPIRE', KEYS[1], '')
