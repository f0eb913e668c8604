-- One field of a document is changed.
local text = redis.call('GET', KEYS[1])
  or '{"id":12345,"name":"Ada Lovelace","roles":["admin","editor"],"address":{"city":"London","zip":"W1"},"score":9.5}'
local user = cjson.decode(text)
user.seen = tonumber(ARGV[1])
return redis.call('SET', KEYS[1], cjson.encode(user))
