-- The fields of a hash whose names match, with the usual functions of tables and strings.
local all, by_name, found = redis.call('HGETALL', KEYS[1]), {}, {}
for at = 1, #all, 2 do
  by_name[all[at]] = all[at + 1]
end
for name, value in pairs(by_name) do
  if string.match(name, '^f[1-5]$') and bit.band(#value, 2) ~= 0 then
    table.insert(found, string.upper(name) .. '=' .. value)
  end
end
table.sort(found)
return { table.concat(found, ','), unpack(found) }
