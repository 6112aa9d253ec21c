-- Reads claims from the payload of a token that Envoy has verified. It is put before `entry.lua`.
--
-- Envoy's own reading holds numbers as doubles, and so turns a 64-bit id into its neighbour's.
-- Invariant: a claim is returned with its exact value, or `claim_headers` raises an error.
local SEXTETS = {}
for at, char in ("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"):gmatch("()(.)") do
  SEXTETS[char:byte()] = at - 1
end

local function from_base64url(text)
  local pieces = {}
  text = text:match("^[^=]*")
  for at = 1, #text, 4 do
    local a, b, c, d = text:byte(at, at + 3)
    local n = ((SEXTETS[a] * 64 + SEXTETS[b]) * 64 + SEXTETS[c or 65]) * 64 + SEXTETS[d or 65]
    pieces[#pieces + 1] = string.char(bit.rshift(n, 16), bit.rshift(n, 8) % 256, n % 256)
  end
  return table.concat(pieces):sub(1, math.floor(#text * 3 / 4))
end

local function utf8_of(code)
  if code < 0x80 then return string.char(code) end
  local tail, room = "", 0x40
  repeat
    tail, code, room = string.char(0x80 + code % 64) .. tail, bit.rshift(code, 6), room / 2
  until code < room
  return string.char(256 - 2 * room + code) .. tail
end

local ESCAPED = {b = "\b", f = "\f", n = "\n", r = "\r", t = "\t", ['"'] = '"', ["/"] = "/", ["\\"] = "\\"}

local function string_of(token)
  local high
  local text = token:sub(2, -2):gsub("\\(.)(%x?%x?%x?%x?)", function(kind, digits)
    if kind ~= "u" then return ESCAPED[kind] .. digits end
    local code = tonumber(digits, 16)
    if code >= 0xd800 and code < 0xdc00 then
      high = assert(not high and code)
      return ""
    elseif code >= 0xdc00 and code < 0xe000 then
      code, high = 0x10000 + (high - 0xd800) * 1024 + code - 0xdc00, nil
    end
    return utf8_of(code)
  end)
  return assert(not high and text)
end

local function tokens_of(json)
  local tokens, at = {}, json:find("%S")
  while at do
    local last = at
    if json:byte(at) == 34 then
      last = json:find('["\\]', at + 1)
      while json:byte(last) == 92 do last = json:find('["\\]', last + 2) end
    elseif not json:find("^[][{}:,]", at) then
      last = json:match("^[%w.+-]+()", at) - 1
    end
    tokens[#tokens + 1] = json:sub(at, last)
    at = json:find("%S", last + 1)
  end
  return tokens
end

local DEPTHS = {["{"] = 1, ["["] = 1, ["}"] = -1, ["]"] = -1}

-- Returns the index of the last token of the value that begins at `at`.
local function end_of(tokens, at)
  local depth = DEPTHS[tokens[at]] or 0
  while depth > 0 do
    at = at + 1
    depth = depth + (DEPTHS[assert(tokens[at])] or 0)
  end
  return at
end

-- Returns where a member's value begins, if the value at `at` is an object with that member.
local function member_of(tokens, at, name)
  if tokens[at] ~= "{" or tokens[at + 1] == "}" then return nil end
  local found
  repeat
    assert(tokens[at + 1]:byte() == 34 and tokens[at + 2] == ":")
    if string_of(tokens[at + 1]) == name then found = assert(not found and at + 3) end
    at = end_of(tokens, at + 3) + 1
  until tokens[at] ~= ","
  return found
end

-- Services have received 1.7E1 as 17 and 1.5 as 1.500000, which stays wherever it is exact.
local function number_of(token)
  local number, digits = assert(tonumber(token)), token:match("^[^eE]*"):gsub("%D", "")
  if token:find("^%-?%d+$") or #digits > 15 or number == 0 and digits:find("[1-9]") then return token end
  local text = (number >= 0 and number % 1 == 0 and "%.0f" or "%f"):format(number)
  return #text:gsub("%D", "") <= 15 and tonumber(text) == number and text or token
end

local function claim_of(request, tokens, name)
  local at = 1
  for step in (name .. "."):gmatch("(.-)%.") do at = at and member_of(tokens, at, step) end
  -- A name such as https://example.com/role has dots, but is no path.
  at = at or name:find("%.") and member_of(tokens, 1, name)
  local token = at and tokens[at] or "null"
  if token == "null" or token == '""' then return false end
  if token == "true" or token == "false" then return token end
  if DEPTHS[token] then return request:base64Escape(table.concat(tokens, "", at, end_of(tokens, at))) end
  if token:byte() ~= 34 then return number_of(token) end
  local text = string_of(token)
  -- Servers trim a header, so " ann" would arrive as "ann".
  return assert(not (text:find("%c") or text:find("^ ") or text:find(" $")) and text)
end

-- Envoy's own comparison ignores `http://`, `https://` and a final slash; RFC 7519 does not.
local function has_audience(tokens, audiences)
  local first = assert(member_of(tokens, 1, "aud"))
  for at = first, end_of(tokens, first) do
    if tokens[at]:byte() == 34 and audiences[string_of(tokens[at])] then return true end
  end
  return false
end

-- Returns the value of each header in `claims`, or false for a claim that the token lacks.
-- Returns nil for a token that has none of `audiences`.
local function claim_headers(request, payload, claims, audiences)
  local tokens, values = tokens_of(from_base64url(payload)), {}
  if audiences and not has_audience(tokens, audiences) then return nil end
  for header, name in pairs(claims) do values[header] = claim_of(request, tokens, name) end
  return values
end

