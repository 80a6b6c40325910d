redis.call('HDEL', KEYS[1], 'checkpoint')
return {'ok'}
