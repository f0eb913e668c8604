-- What scripts see, and how they run.
--
-- A script's environment is an empty table in front of the real globals: reading falls through, writing fails.
-- Library tables are wrapped in the same way, so nothing that one script does is left for the next. Lua 5.1 has
-- no read-only tables: the functions that write without asking metatables (rawset, table.insert and the like)
-- refuse these wrappers. Nothing of the host is in any table: its functions are upvalues, debug is gone, and
-- only strings, numbers, booleans and nil cross to it and back.
--
-- A function of the `host` is Python's. It gives nil, which needs no memory, when its answer would not fit, and
-- false when it has failed itself. All that scripts use often is `compiled`: see the .pyx files beside this one.
--
-- Source: https://redis.io/docs/interact/programmability/lua-api/

local compiled, host, named_arguments, version, version_number = ...

local OURS = '@shoal'
local CREATED = 64 -- coroutines between two questions whether the script shall end
local READONLY = 'Attempt to modify a readonly table'

local host_globals = getfenv(0)
local sethook, getinfo = debug.sethook, debug.getinfo
local error, type, tostring, tonumber, select, next, pcall = error, type, tostring, tonumber, select, next, pcall
local setmetatable0, getmetatable0, rawget0 = setmetatable, getmetatable, rawget
local loadstring0, setfenv0, getfenv0, collectgarbage0 = loadstring, setfenv, getfenv, collectgarbage
local create, resume0, status0 = coroutine.create, coroutine.resume, coroutine.status
local byte, find, format, sub, gsub = string.byte, string.find, string.format, string.sub, string.gsub
local concat, floor = table.concat, math.floor
local ask, framed, word = compiled.ask, compiled.framed, compiled.as_argument

local globals, env = {}, {}
local real = {} -- wrapper -> what it wraps

local function check_answer(answer)
  if answer == nil then
    error('not enough memory', 0)
  elseif answer == false then
    ask()
  end
  return answer
end

-- Words cross to the host as one string: their lengths, a line break, and the words.
local function packed_words(words)
  local sizes = {}
  for i = 1, #words do
    sizes[i] = #words[i]
  end
  return concat(sizes, ' ') .. '\n' .. concat(words)
end

-- Wrappers

local function wrap(t)
  local wrapper = {}
  real[wrapper] = t
  return setmetatable0(wrapper, {
    __index = t,
    __newindex = function() error(READONLY, 2) end,
    __metatable = false,
  })
end

globals.rawset, globals.setmetatable = compiled.writing(rawset), compiled.writing(setmetatable)
globals.rawget, globals.next = compiled.reading(rawget), compiled.reading(next)
globals.pairs = compiled.pairs_with(next, globals.next)

local string_metatable

function globals.getmetatable(object)
  if type(object) == 'string' then
    return string_metatable
  end
  local found = getmetatable0(object)
  return found or nil
end

-- Environments: ours are not to be seen or changed. Here and below, level 3 is the caller of a `framed` function.

local function level_or_function(target)
  if target == nil then
    return 3
  elseif type(target) == 'number' and target > 0 then
    return target + 2
  end
  return target
end

function globals.getfenv(target)
  local found = getfenv0(level_or_function(target))
  return found == host_globals and env or found
end

function globals.setfenv(target, t)
  local inner = level_or_function(target)
  if inner == 0 or getfenv0(inner) == host_globals then
    error("'setfenv' cannot change environment of given object", 3)
  end
  setfenv0(inner, t)
  return type(target) == 'function' and target or nil
end

-- Loading

local function load_text(text, name)
  if byte(text, 1) == 27 then
    return nil, 'precompiled chunks are not loaded'
  end
  local chunk, wrong = loadstring0(text, name)
  if chunk then
    return setfenv0(chunk, env)
  end
  return nil, wrong
end

function globals.loadstring(text, name)
  if type(text) ~= 'string' then
    error(format("bad argument #1 to 'loadstring' (string expected, got %s)", text == nil and 'no value' or type(text)), 3)
  end
  return load_text(text, type(name) == 'string' and name or text)
end

function globals.load(reader, name)
  if type(reader) ~= 'function' then
    error(format("bad argument #1 to 'load' (function expected, got %s)", reader == nil and 'no value' or type(reader)), 3)
  end
  local pieces = {}
  while true do
    local ok, piece = pcall(reader)
    if not ok then
      return nil, piece
    elseif piece == nil or piece == '' then
      break
    elseif type(piece) ~= 'string' then
      return nil, 'reader function must return a string'
    end
    pieces[#pieces + 1] = piece
  end
  return load_text(concat(pieces), type(name) == 'string' and name or '=(load)')
end

for _, name in next, { 'getfenv', 'setfenv', 'loadstring', 'load' } do
  globals[name] = framed(globals[name])
end

-- Functions that could be abused

globals.unpack, globals.pcall = compiled.unpack, compiled.pcall

function globals.collectgarbage(what, argument)
  if what == nil or what == 'collect' or what == 'count' or what == 'step' then
    return collectgarbage0(what, argument)
  end
  return 0
end

local created = 0

local function new_thread(f)
  local is_compiled = type(f) == 'function' and getinfo(f, 'S').what == 'C' -- Lua takes none of these
  local thread = create(is_compiled and function(...) return f(...) end or f)
  created = created + 1
  if created >= CREATED then
    created = 0
    ask()
  end
  return thread
end

local function wrapped_result(ok, ...)
  if not ok then
    error((...), 0)
  end
  return ...
end

local coroutines = {
  create = new_thread,
  resume = resume0,
  status = status0,
  running = coroutine.running,
  yield = coroutine.yield,
  wrap = function(f)
    local thread = new_thread(f)
    return function(...)
      return wrapped_result(resume0(thread, ...))
    end
  end,
}

-- Lua's own libraries, without what reaches outside

local function copy(t)
  local result = {}
  for key, value in next, t do
    result[key] = value
  end
  return result
end

local function guard(library, kind, names)
  for _, name in next, names do
    library[name] = compiled[kind](library[name])
  end
end

local strings, tables, maths = copy(string), copy(table), copy(math)
guard(strings, 'counted', { 'find', 'match', 'gsub', 'lower', 'upper', 'reverse' })
guard(strings, 'matching', { 'gmatch', 'gfind' })
guard(strings, 'repeating', { 'rep' })
guard(tables, 'writing', { 'insert', 'remove', 'sort' })
guard(tables, 'counted', { 'concat' })
maths.random, maths.randomseed = compiled.random, compiled.randomseed

-- redis.*

local function error_table(text)
  if byte(text, 1) == 45 then -- -
    text = sub(text, 2)
    if not find(text, ' ', 1, true) then
      text = 'ERR ' .. text
    end
  else
    text = 'ERR ' .. text
  end
  return { err = gsub(gsub(text, '^[\r\n]+', ''), '[\r\n]+$', '') .. '' }
end

local redis = {}

local function log(level, ...)
  local count = select('#', ...)
  if count == 0 then
    error(error_table('redis.log() requires two arguments or more.'), 0)
  end
  level = tonumber(level)
  if not level then
    error(error_table('First argument must be a number (log level).'), 0)
  elseif level < 0 or level > 3 then
    error(error_table('Invalid log level.'), 0)
  end
  local texts = {}
  for i = 1, count do
    local one = select(i, ...)
    if type(one) == 'string' or type(one) == 'number' then
      texts[#texts + 1] = tostring(one)
    end
  end
  check_answer(host.log(floor(level), concat(texts, ' ')))
end

function redis.sha1hex(...)
  if select('#', ...) ~= 1 then
    error(error_table('wrong number of arguments'), 0)
  end
  return check_answer(host.sha1hex(word((...)) or ''))
end

local function one_field(name)
  return function(...)
    local text = ...
    if select('#', ...) ~= 1 or type(text) ~= 'string' then
      return error_table('wrong number or type of arguments')
    end
    if name == 'err' then
      return error_table(byte(text, 1) == 45 and text or '-' .. text)
    end
    return { [name] = text }
  end
end

redis.error_reply, redis.status_reply = one_field('err'), one_field('ok')

function redis.setresp(...)
  if select('#', ...) ~= 1 then
    error(error_table('redis.setresp() requires one argument.'), 0)
  end
  local asked = tonumber((...))
  if asked ~= 2 and asked ~= 3 then
    error(error_table('RESP version must be 2 or 3.'), 0)
  end
  compiled.speak(asked)
  check_answer(host.set_resp(asked))
end

function redis.set_repl(...)
  if select('#', ...) ~= 1 then
    error(error_table('redis.set_repl() requires one argument.'), 0)
  end
  local flags = tonumber((...)) or 0
  if flags < 0 or flags > 3 then
    error(error_table('Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.'), 0)
  end
  check_answer(host.set_repl(floor(flags)))
end

function redis.acl_check_cmd(...)
  local size, words = select('#', ...), { ... }
  if size == 0 then
    error(error_table('Please specify at least one argument for this redis lib call'), 0)
  end
  for i = 1, size do
    words[i] = word(words[i])
    if not words[i] then
      error(error_table('Lua redis lib command arguments must be strings or integers'), 0)
    end
  end
  local answer = check_answer(host.may_call(packed_words(words)))
  if answer == 2 then
    error(error_table('Invalid command passed to redis.acl_check_cmd()'), 0)
  end
  return answer == 1
end

for _, name in next, { 'sha1hex', 'setresp', 'set_repl', 'acl_check_cmd' } do
  redis[name] = framed(redis[name])
end

redis.call, redis.pcall = compiled.redis_call, compiled.redis_pcall
redis.replicate_commands = function() return true end
redis.breakpoint = function() return false end
redis.debug = function() end
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_ALL = 0, 1, 2, 2, 3

local function add_common(t)
  t.log = framed(log)
  t.LOG_DEBUG, t.LOG_VERBOSE, t.LOG_NOTICE, t.LOG_WARNING = 0, 1, 2, 3
  t.REDIS_VERSION, t.REDIS_VERSION_NUM = version, version_number
  return t
end

add_common(redis)

-- Functions: register_function notes what a library brings.

local library -- what is being loaded has registered so far: name -> { callback, description, flags }
local library_failed = 'redis.register_function can only be called on FUNCTION LOAD command'

named_arguments = named_arguments(word)

local function register(...)
  if not library then
    return library_failed
  end
  local count = select('#', ...)
  if count < 1 or count > 2 then
    return 'wrong number of arguments to redis.register_function'
  end
  local wrong, name, callback, description, flags
  if count == 1 then
    wrong, name, callback, description, flags = named_arguments((...))
    if wrong then
      return wrong
    end
  else
    name, callback = ...
    name = word(name)
    if not name then
      return 'first argument to redis.register_function must be a string'
    elseif type(callback) ~= 'function' then
      return 'second argument to redis.register_function must be a function'
    end
  end
  flags = concat(flags or {}, ',')
  if not host.knows_flags(flags) then
    return 'unknown flag given'
  elseif find(name, '[^%w_]') or name == '' then
    return 'Library names can only contain letters, numbers, or underscores(_) and must be at least one character long'
  elseif library[name] then
    return 'Function already exists in the library'
  end
  library[name] = { callback = callback, description = description, flags = flags }
end

local NONEXISTENT = "Script attempted to access nonexistent global variable '%s'"

local function nonexistent(_, name)
  if type(name) ~= 'string' and type(name) ~= 'number' then
    error('Second argument to luaProtectedTableError must be a string or number', 2)
  end
  error(format(NONEXISTENT, tostring(name)), 2)
end

local load_redis = wrap(setmetatable0(
  add_common({
    register_function = framed(function(...)
      local wrong = register(...)
      if wrong then
        error(error_table(wrong), 0)
      end
    end),
  }),
  { __index = nonexistent }
))

-- The globals

for _, name in next, { 'xpcall', 'tostring', 'assert', 'tonumber', 'rawequal', 'type', 'select', 'gcinfo', 'ipairs', 'error', '_VERSION' } do
  globals[name] = host_globals[name]
end

local function publish(name, t)
  globals[name] = wrap(t)
end

publish('string', strings)
publish('table', tables)
publish('math', maths)
publish('os', { clock = os.clock })
publish('coroutine', coroutines)
publish('bit', compiled.bit)
publish('struct', compiled.struct)
publish('cmsgpack', compiled.cmsgpack)
publish('cjson', compiled.cjson)
publish('redis', redis)
globals.server = globals.redis
globals._G = env

setmetatable0(globals, { __index = nonexistent })
local env_metatable = {
  __index = globals,
  __newindex = function() error(READONLY, 2) end,
  __metatable = false,
}
setmetatable0(env, env_metatable)
real[env] = globals

local string_index = { __index = globals.string }
string_metatable = wrap(string_index)
getmetatable0('').__index = strings

-- While a library is loaded it sees another redis table and nothing else, as in Redis: a replica of Redis ends
-- when its primary sends a library that uses more. One that is part of the data set was let in by a version of
-- ours that showed all globals, and still gets them; `peeked` is then the first that it used.
local load_globals = setmetatable0({ redis = load_redis, server = load_redis }, { __index = nonexistent })
local peeked
local load_all_globals = setmetatable0({ redis = load_redis, server = load_redis }, {
  __index = function(_, name)
    local value = rawget0(globals, name)
    if value == nil then
      error(format(NONEXISTENT, tostring(name)), 2)
    end
    peeked = peeked or name
    return value
  end,
})

-- Running

-- Makes of what was raised a table with the text and where. Called before the stack is unwound and, like every
-- error handler in a hook, with hooks off: from here on none ends the script again.
local function explain(wrong)
  sethook()
  local at = 2
  local info = getinfo(at, 'Sl')
  local is_passed = info and info.what == 'C' -- the function that raised, or the frame of one of ours
  while info and (is_passed or info.source == OURS or info.what == 'tail') do
    local was_ours = info.source == OURS
    at = at + 1
    info = getinfo(at, 'Sl')
    is_passed = was_ours and info and info.what == 'C'
  end
  local text, counted = wrong, nil
  if type(wrong) == 'table' then
    text, counted = rawget0(wrong, 'err'), rawget0(wrong, 'ignore_error_stats_update')
  else
    text = 'ERR ' .. tostring(wrong)
  end
  if info and info.what ~= 'C' then
    if type(text) == 'string' then
      text = text:gsub('^ERR shoal:%d+:', format('ERR %s:%d:', sub(info.source, 2), info.currentline))
    end
    return { err = text, counted = counted, source = info.source, line = info.currentline }
  end
  return { err = text, counted = counted }
end

-- What a script that has raised returns in its place.
local function error_reply(wrong, name)
  if type(wrong) ~= 'table' then -- memory is used up: nobody could explain it
    wrong = { err = 'ERR ' .. tostring(wrong) }
  end
  local text = wrong.err
  if type(text) ~= 'string' and type(text) ~= 'number' then
    text = 'ERR unknown error'
  end
  if wrong.line and wrong.line >= 0 then
    text = text .. format(' script: %s, on %s:%d.', name, wrong.source, wrong.line)
  end
  return { err = text .. '', ignore_error_stats_update = wrong.counted == true }
end

local chunks = {} -- by the name of the script
local loaded = {} -- by a number: the functions of a library

-- nil, or what is wrong with the text.
local function compile(name, text)
  local chunk, wrong = load_text(text, '@user_script')
  chunks[name] = chunk
  return wrong
end

local function forget(name)
  chunks[name] = nil
end

local function described(functions)
  local words = {}
  for name, one in next, functions do
    words[#words + 1] = name
    words[#words + 1] = one.flags
    words[#words + 1] = one.description and '+' .. one.description or '-'
  end
  return packed_words(words)
end

-- Runs a library's text and keeps what it registers under `number`: nil and what is wrong, or the functions as
-- words (name, flags, description behind a +, or -) and what it has `peeked` at, which only a `known` one may.
local function load_library(number, text, known)
  local chunk, wrong = load_text(text, '@user_function')
  if not chunk then
    return nil, 'Error compiling function: ' .. wrong
  end
  library, peeked = {}, nil
  env_metatable.__index = known and load_all_globals or load_globals
  local ok, failed = compiled.protected(chunk)
  env_metatable.__index = globals
  local functions = library
  library = nil
  if not ok then
    failed = type(failed) == 'table' and failed.err or 'ERR ' .. tostring(failed)
    return nil, 'Error registering functions: ' .. tostring(failed)
  end
  loaded[number] = functions
  return described(functions), peeked or ''
end

local function drop_library(number)
  loaded[number] = nil
end

-- Nothing is left in the host's globals but a word that lupa looks for.
for name in next, copy(host_globals) do
  host_globals[name] = nil
end
host_globals.debug = false

compiled.keep_parts(real, globals, env, chunks, loaded, explain, error_reply)

return compile, forget, load_library, drop_library
