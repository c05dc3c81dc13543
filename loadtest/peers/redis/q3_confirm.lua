-- q3_confirm.lua: marks an order of q3.lua as paid, in two commands.
-- KEYS[1] C_{promo}_R
-- ARGV: 1 orderId
-- Returns 1 ok (or replay), -7 order returned, -9 no such order.
local record = redis.call('HGET', KEYS[1], ARGV[1])
if not record then return -9 end
local state = record:sub(1, 1)
if state == 'r' then return -7 end
if state == 'h' then redis.call('HSET', KEYS[1], ARGV[1], 'c' .. record:sub(2)) end
return 1
