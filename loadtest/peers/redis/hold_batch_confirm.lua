-- hold_batch_confirm.lua: hold_confirm.lua for a batch of orders of one promotion. If all are unpaid, it is one command.
-- KEYS: as in hold_confirm.lua
-- ARGV: 1 to 3,000 orderIds
-- Returns an array with one result of hold_confirm.lua for each order.
local n, results = #ARGV, {}
if redis.call('ZREM', KEYS[2], unpack(ARGV)) == n then
  for i = 1, n do results[i] = 1 end
  return results
end
for i, record in ipairs(redis.call('HMGET', KEYS[1], unpack(ARGV))) do
  results[i] = not record and -9 or record:sub(1, 1) == 'r' and -7 or 1
end
return results
