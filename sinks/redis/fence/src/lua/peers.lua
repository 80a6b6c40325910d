local page, keys = redis.call('SCAN', unpack(ARGV)), {}
for _, key in ipairs(page[2]) do
  if not redis.pcall('HMGET', key, 'retired')[1] then keys[#keys + 1] = key end
end
return {page[1], keys}
