-- A job is added as the queues of Node.js do it: options come as MessagePack, and are kept as JSON.
local options = cmsgpack.unpack('\132\168attempts\3\165delay\205\3\232\167backoff\129\164type\165fixed\164lifo\194')
local id = redis.call('INCR', KEYS[1])
local fields = { 'name', 'send', 'data', ARGV[1] }
table.insert(fields, 'opts')
table.insert(fields, cjson.encode(options))
redis.call('HSET', KEYS[3] .. id, unpack(fields))
redis.call('LPUSH', KEYS[2], id)
redis.call('XADD', KEYS[4], 'MAXLEN', '~', 1000, '*', 'event', 'waiting', 'jobId', id)
return id .. ''
