"""Which scripts are known to touch only their declared keys. A wrong yes would break their atomicity."""

import pytest

from node.scripting.key_analysis import keeps_to_declared_keys, may_use_result

CONFINED = [
    "return 1",
    "#!lua flags=no-writes\nreturn redis.call('GET', KEYS[1])",
    'if redis.call("get", KEYS[1]) == ARGV[1] then return redis.pcall("del", KEYS[1]) end return 0',
    "for i = 1, #KEYS do server.call('incr', KEYS[i]) end",
    "local key = KEYS[1] redis.call('incr', key) return redis.call('expire', key, tonumber(ARGV[1]))",
    "local a, b, n = KEYS[1], KEYS[2], 3; return redis.call('lmove', a, b, 'left', 'right')",
    "return redis.call('hset', KEYS[1], unpack(ARGV))",
    "return redis.call('del', KEYS[1], KEYS[2])",
    "redis.call('publish', ARGV[1], cjson.encode({a = 1, KEYS[1]})) return redis.call('time')",
    "-- redis.call('get', 'a')\nlocal text = [==[ ]] redis.call('get', 'a') ]==] return '_G \\' KEYS'",
    "redis.log(redis.LOG_WARNING, 'a') return redis.error_reply(KEYS[1])",
]
OTHERS = [
    "return redis.call('get', 'a')",
    "return redis.call('get', ARGV[1])",
    "return redis.call('get', KEYS[1] .. ':a')",
    "return redis.call('get', KEYS[1]:upper())",
    "return redis.call('get', KEYS[1] and 'a')",
    "return redis.call('rename', KEYS[1], 'a')",
    "return redis.call('del', KEYS[1], unpack(ARGV))",
    "return redis.call('mset', KEYS[1], unpack(ARGV))",
    "return redis.call('mset', KEYS[1], f'text')",
    "return redis.call('mset', KEYS[1], f[[text]])",
    "return redis.call('mset', KEYS[1], f{})",
    "return redis.call('get', ...)",
    "return redis.call(ARGV[1], KEYS[1])",
    "return redis.call('g' .. 'et', KEYS[1])",
    "return redis.call'dbsize'",
    "return redis.call('dbsize')",
    "return redis.call('info')",
    "return redis.call('sort', KEYS[1], 'by', 'a*')",
    "return redis.call('zunion', 1, KEYS[1])",
    "return redis.call('nonsense', KEYS[1])",
    "local call = redis.call return call('get', 'a')",
    "local r = redis return r.call('get', 'a')",
    "return redis['call']('get', 'a')",
    "return pcall(redis.call, 'get', 'a')",
    "return _G.redis.call('get', 'a')",
    "return getfenv().redis.call('get', 'a')",
    "return loadstring(ARGV[1])()",
    "KEYS[1] = 'a' return redis.call('get', KEYS[1])",
    "local n; KEYS[1], n = 'a', 1 return redis.call('get', KEYS[1])",
    "local t = {} KEYS[1], (t).n = 'a', 1 return redis.call('get', KEYS[1])",
    "local t = {} KEYS[1], f().n, f'a'.n, t:g{}.n = 'a', 1 return redis.call('get', KEYS[1])",
    "local KEYS = {'a'} return redis.call('get', KEYS[1])",
    "table.insert(KEYS, 1, 'a') return redis.call('get', KEYS[1])",
    "local function f(KEYS) return redis.call('get', KEYS[1]) end return f({'a'})",
    "local key = KEYS[1] key = 'a' return redis.call('get', key)",
    "local key, n = KEYS[1] n, key = 1, 'a' return redis.call('get', key)",
    "local key = KEYS[1] .. 'a' return redis.call('get', key)",
    "local key = KEYS[9] or 'a' return redis.call('get', key)",
    "local other, key = KEYS[1], 'a' return redis.call('get', key)",
    "local key = KEYS[1] for _, key in ipairs(ARGV) do redis.call('get', key) end",
    "local key = KEYS[1] local function f(n, key) redis.call('get', key) end f(1, 'a')",
    "local key = KEYS[1] local f = function(key) redis.call('get', key) end f('a')",
    "redis.call('get', _VERSION) local _VERSION = KEYS[1]",
    "local self = KEYS[1] function string:f() return redis.call('get', self) end",
    "local n = 1. redis.call('get', 'a')",
    "cjson.encode_max_depth(1)",
    "return math.random(10)",
]


@pytest.mark.parametrize("text", CONFINED)
def test_a_script_that_names_only_its_keys(node, text):
    assert keeps_to_declared_keys(text.encode(), node.table.resolve)


@pytest.mark.parametrize("text", OTHERS)
def test_a_script_that_may_touch_other_keys(node, text):
    assert not keeps_to_declared_keys(text.encode(), node.table.resolve)


IGNORE_RESULT = [
    "CALL",
    "local n = 1 CALL n = 'a' CALL n = {} CALL n = nil CALL return redis.call('get', KEYS[1])",
    "if ARGV[1] then CALL else CALL end CALL; CALL",
    "redis.call(ARGV[1], KEYS[1], 0); return 1 -- return CALL",
    "local rcall = redis.call; rcall('PUBLISH', 'c', 'm') return rcall('GET', KEYS[1])",
    "#!lua name=a\nredis.register_function('f', function() CALL; CALL end)",
]
MAY_USE_RESULT = [
    "return CALL",
    "local a, b = 1, CALL",
    "if CALL > 0 then return 1 end",
    "repeat until CALL",
    "return {1; CALL}",
    "return 'n' .. CALL",
    "redis.call('set', KEYS[1], CALL)",
    "return server.pcall(unpack(ARGV))",
    "return redis.call('pub' .. 'lish', 'c', 'm')",
    r"return redis.call('\112ublish', 'c', 'm')",
    "local a = redis.call local b = a return b('publish', 'c', 'm')",
    "return {pcall(redis.call, 'publish', 'c', 'm')}",
    "local r = redis return r.call('publish', 'c', 'm')",
    "return _G.CALL",
]


@pytest.mark.parametrize("script", IGNORE_RESULT + MAY_USE_RESULT)
def test_whether_a_result_may_be_used(script):
    text = script.replace("CALL", "redis.call('Publish', 'c', 'm')").encode()
    assert may_use_result(text, b"publish") == (script in MAY_USE_RESULT)
