-- hold_confirm.lua: marks an order of hold.lua as paid, in one command, which removes its deadline.
-- KEYS[1] C_{promo}_R
-- KEYS[2] C_{promo}_D
-- ARGV: 1 orderId
-- Returns 1 ok (or replay), -7 order returned, -9 no such order.
if redis.call('ZREM', KEYS[2], ARGV[1]) == 1 then return 1 end
local record = redis.call('HGET', KEYS[1], ARGV[1])
if not record then return -9 end
return record:sub(1, 1) == 'r' and -7 or 1
