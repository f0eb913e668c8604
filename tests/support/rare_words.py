"""Documents whose entries in a search index take several times their own size."""

FILL_WITH_RARE_WORDS = """for key = 1, ARGV[1] do
    local words = {}
    for at = 1, 20 do words[at] = 'w' .. key .. 'x' .. at end
    redis.call('HSET', KEYS[1] .. key, 't', table.concat(words, ' '))
end"""
