if state[6] == ARGV[3] then redis.call('HSET', KEYS[1], 'probed', ARGV[4]) end
return {'ok'}
