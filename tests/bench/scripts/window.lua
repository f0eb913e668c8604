-- A limit in a sliding window: the time, the window's length, and the limit.
local now, length = tonumber(ARGV[1]), tonumber(ARGV[2])
redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, now - length)
if redis.call('ZCARD', KEYS[1]) >= tonumber(ARGV[3]) then
  return 0
end
redis.call('ZADD', KEYS[1], now, string.format('%d-%d', now, math.random(1000)))
redis.call('PEXPIRE', KEYS[1], length)
return 1
