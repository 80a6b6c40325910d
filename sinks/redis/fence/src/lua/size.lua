local value = redis.pcall(ARGV[1], KEYS[1])
if type(value) == 'string' then return #value end
if not value or not value[1] then return false end
local bytes = 0
for _, word in ipairs(value) do bytes = bytes + #word end
return bytes
