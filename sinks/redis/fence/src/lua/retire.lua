redis.call('UNLINK', KEYS[1])
redis.call('HSET', KEYS[1], 'retired', 1)
redis.call('EXPIRE', KEYS[1], 3600)
return {'ok'}
