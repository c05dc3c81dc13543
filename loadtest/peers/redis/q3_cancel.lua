-- q3_cancel.lua: releases the units of an unpaid order of q3.lua, in four commands. The record stays, so that a late
-- retry of the grab takes no stock.
-- KEYS: as q3.lua
-- ARGV: 1 orderId
-- Returns 1 ok (or replay), -9 no such order, -10 order confirmed.
local call = redis.call
local record = call('HGET', KEYS[3], ARGV[1])
if not record then return -9 end
local state, qty, pin = record:match('^(.)(%d+)|(.*)$')
if state == 'c' then return -10 end
if state == 'h' then
  call('HSET', KEYS[3], ARGV[1], 'r' .. record:sub(2))
  call('HINCRBY', KEYS[2], pin, '-' .. qty)
  call('HINCRBY', KEYS[1], 'b', qty)
end
return 1
