-- The part of the debugger that needs Lua: it hears of each line, and looks at the stack. All else is stepping.py's.
--
-- It is loaded before the sandbox, in an interpreter that runs one script. Its hook takes the place of the sandbox's.
-- `ask(event, text)` returns true when the script is to go on, or else an order: a letter, and its argument.

local ask = ...
local sethook, getinfo, getlocal, raw_metatable = debug.sethook, debug.getinfo, debug.getlocal, debug.getmetatable
local create, getfenv, pcall, error = coroutine.create, getfenv, pcall, error
local type, next, select, tostring, rawget = type, next, select, tostring, rawget
local format, gsub, sub, byte, concat = string.format, string.gsub, string.sub, string.byte, table.concat

local SCRIPT = '@user_script'
local LEVEL = 4 -- of the script's function, seen from an order
local DEPTH_MAX, VALUES_MAX = 20, 100000
local ESCAPES = { ['\\'] = '\\\\', ['"'] = '\\"', ['\n'] = '\\n', ['\r'] = '\\r', ['\t'] = '\\t', ['\a'] = '\\a', ['\b'] = '\\b' }

local env -- the script's
local left -- how many values may still be shown

-- Values as text

local function escaped(letter)
  return ESCAPES[letter] or format('\\x%02x', byte(letter))
end

local function is_sequence(t)
  local count = 0
  for key in next, t do
    count = count + 1
    if key ~= count then
      return false
    end
  end
  return true
end

local function text_of(value, depth)
  local kind = type(value)
  left = left - 1
  if depth == DEPTH_MAX then
    return '<max recursion level reached! Nested table?>'
  elseif kind == 'string' then
    return '"' .. gsub(value, '[%c"\\\127-\255]', escaped) .. '"'
  elseif kind == 'number' then
    return format('%g', value)
  elseif kind == 'nil' or kind == 'boolean' then
    return tostring(value)
  elseif kind ~= 'table' then
    return '"' .. gsub(tostring(value), ': ', '@') .. '"'
  end
  local parts, is_plain = {}, is_sequence(value)
  for key, each in next, value do
    if left <= 0 then
      parts[#parts + 1] = '...'
      break
    end
    parts[#parts + 1] = (is_plain and '' or '[' .. text_of(key, depth + 1) .. ']=') .. text_of(each, depth + 1)
  end
  return '{' .. concat(parts, '; ') .. '}'
end

local function shown(value)
  left = VALUES_MAX
  return text_of(value, 0)
end

-- Orders, each of which returns lines

local orders = {}

function orders.l() -- all local variables
  local lines, at = {}, 1
  while getlocal(LEVEL, at) do
    local name, value = getlocal(LEVEL, at)
    if name ~= '(*temporary)' then
      lines[#lines + 1] = '<value> ' .. name .. ' = ' .. shown(value)
    end
    at = at + 1
  end
  return #lines > 0 and concat(lines, '\n') or 'No local variables in the current context.'
end

function orders.v(wanted) -- the innermost variable of a name
  local level = LEVEL
  while getinfo(level, 'S') do
    local at, found = 1, nil
    while getinfo(level, 'S').source == SCRIPT and getlocal(level, at) do
      found = getlocal(level, at) == wanted and at or found
      at = at + 1
    end
    if found then
      return '<value> ' .. shown((select(2, getlocal(level, found))))
    end
    level = level + 1
  end
  return (wanted == 'KEYS' or wanted == 'ARGV') and '<value> ' .. shown(env[wanted]) or 'No such variable.'
end

function orders.t() -- the line and the name of each function on the stack
  local lines, level = {}, LEVEL
  while getinfo(level, 'S') do
    local info = getinfo(level, 'Snl')
    if info.source == SCRIPT then
      lines[#lines + 1] = info.currentline .. ' ' .. (info.what ~= 'main' and gsub(info.name or '?', '%c', ' ') or 'top level')
    end
    level = level + 1
  end
  return concat(lines, '\n')
end

function orders.e(code) -- an expression, or else statements, in the sandbox
  local chunk, wrong = env.loadstring('return ' .. code, '@ldb_eval')
  if not chunk then
    chunk, wrong = env.loadstring(code, '@ldb_eval')
  end
  if chunk then
    local ok, result = pcall(chunk)
    if ok then
      return '<retval> ' .. shown(result)
    end
    wrong = type(result) == 'table' and rawget(result, 'err') or result
  end
  return '<error> ' .. (type(wrong) == 'string' and gsub(wrong, '%c', ' ') or shown(wrong))
end

function orders.a(why) -- the end of the script
  error({ err = why }, 0)
end

-- Lines

local function add_functions(redis)
  function redis.breakpoint()
    return ask('breakpoint', '')
  end
  function redis.debug(...)
    local texts = {}
    for at = 1, select('#', ...) do
      texts[at] = shown((select(at, ...)))
    end
    if #texts > 0 then
      ask('debug', concat(texts, ', '))
    end
  end
end

local function obey(order)
  while order ~= true do
    order = ask('answer', orders[sub(order or 'a', 1, 1)](order and sub(order, 2) or 'ERR the debugger has failed'))
  end
end

local function hook(_, line)
  if getinfo(2, 'S').source == SCRIPT then
    if not env then
      env = getfenv(2)
      add_functions(raw_metatable(env.redis).__index)
    end
    obey(ask('line', tostring(line)))
  end
end

function coroutine.create(f)
  local thread = create(f)
  sethook(thread, hook, 'l')
  return thread
end

debug.sethook = function() end
sethook(hook, 'l')
