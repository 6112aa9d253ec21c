-- Writes the properties of a request that Envoy cannot read by itself into headers, which routes
-- and limits then test. Each is read as the SDK reads it. `facts.py` says which are wanted; no
-- text of a rule is ever part of this script.
local ffi = require("ffi")
local xor, ror = bit.bxor, bit.ror
math.randomseed(os.time() + tonumber(ffi.cast("uintptr_t", ffi.new("char[1]"))))

-- BLAKE2b with a digest of 4 bytes (RFC 7693), as in `sticky_point`.
local IV = {[0] = 0x6a09e667f3bcc908ULL, 0xbb67ae8584caa73bULL, 0x3c6ef372fe94f82bULL,
  0xa54ff53a5f1d36f1ULL, 0x510e527fade682d1ULL, 0x9b05688c2b3e6c1fULL, 0x1f83d9abfb41bd6bULL,
  0x5be0cd19137e2179ULL}
local SIGMA = ffi.new("uint8_t[160]")
for at, digit in ("0123456789abcdefea489fd61c02b753b8c052fdae3671947931dcbe265a40f8"
  .. "905724afe1bc683d2c6a0b834d75fe19c51fed4a0763928bdb7ec13950f4862a"
  .. "6fe9b308c2d714a5a2847615fb9e3cd0"):gmatch("()(.)") do
  SIGMA[at - 1] = tonumber(digit, 16)
end
local state, v, block = ffi.new("uint64_t[8]"), ffi.new("uint64_t[16]"), ffi.new("uint64_t[16]")

local function mix(a, b, c, d, at)
  v[a] = v[a] + v[b] + block[SIGMA[at]]; v[d] = ror(xor(v[d], v[a]), 32)
  v[c] = v[c] + v[d]; v[b] = ror(xor(v[b], v[c]), 24)
  v[a] = v[a] + v[b] + block[SIGMA[at + 1]]; v[d] = ror(xor(v[d], v[a]), 16)
  v[c] = v[c] + v[d]; v[b] = ror(xor(v[b], v[c]), 63)
end

local function point_of(text)
  for i = 0, 7 do state[i] = IV[i] end
  state[0] = xor(state[0], 0x01010004ULL)
  for at = 0, #text - 1, 128 do
    local piece = text:sub(at + 1, at + 128)
    ffi.fill(block, 128)
    ffi.copy(block, piece, #piece)
    for i = 0, 7 do v[i], v[i + 8] = state[i], IV[i] end
    v[12] = xor(v[12], 0ULL + at + #piece)
    if at + 128 >= #text then v[14] = bit.bnot(v[14]) end
    for round = 0, 11 do
      local row = round % 10 * 16
      for i = 0, 3 do mix(i, 4 + i, 8 + i, 12 + i, row + 2 * i) end
      for i = 0, 3 do mix(i, 4 + (i + 1) % 4, 8 + (i + 2) % 4, 12 + (i + 3) % 4, row + 8 + 2 * i) end
    end
    for i = 0, 7 do state[i] = xor(state[i], v[i], v[i + 8]) end
  end
  return tonumber(bit.rshift(bit.bswap(state[0]), 32))
end

-- Text ------------------------------------------------------------------------------------

local function trimmed(text)
  local from = text:find("%S")
  return from and text:match(".*%S", from) or ""
end

local SECOND_BYTES = {[0xe0] = {0xa0, 0xbf}, [0xed] = {0x80, 0x9f}, [0xf0] = {0x90, 0xbf},
  [0xf4] = {0x80, 0x8f}}

-- Replaces what is no UTF-8 by U+FFFD, as Python does.
local function mended(text)
  return (text:gsub("[\128-\255][\128-\191]*", function(run)
    local lead, good = run:byte(), 1
    local size = lead < 0xc2 and 0 or lead < 0xe0 and 2 or lead < 0xf0 and 3 or lead < 0xf5 and 4 or 0
    local second, bounds = run:byte(2), SECOND_BYTES[lead]
    if size > 0 and second and not (bounds and (second < bounds[1] or second > bounds[2])) then
      good = math.min(size, #run)
    end
    return (good == size and run:sub(1, size) or "\239\191\189") .. ("\239\191\189"):rep(#run - good)
  end))
end

local function decoded(text)
  return mended((text:gsub("%%(%x%x)", function(hex) return string.char(tonumber(hex, 16)) end)))
end

-- A header that is no UTF-8 is Latin-1.
local function header(headers, name)
  local text = headers:get(name == "host" and ":authority" or name)
  if not text or mended(text) == text then return text end
  return (text:gsub("[\128-\255]", function(char)
    return string.char(0xc0 + bit.rshift(char:byte(), 6), 0x80 + char:byte() % 64)
  end))
end

-- Returns the first value with this name in a list such as `a=1&b=2`.
local function member(list, separator, name, read)
  for pair in (list or ""):gmatch("[^" .. separator .. "]+") do
    local key, value = pair:match("^([^=]*)=?(.*)$")
    if read(key) == name then return read(value) end
  end
end

local function bits_of(number, count)
  local bits = {}
  for i = 1, count do bits[i] = bit.band(bit.rshift(number, count - i), 1) end
  return table.concat(bits)
end

-- Properties ------------------------------------------------------------------------------

local function valid_lane(name) return name and #name <= 64 and name:match("^[%w._-]+$") end
local read = {header = header}

function read.path(headers) return decoded(headers:get(":path"):match("^[^?]*")) end

function read.rpc(headers)
  local is_grpc = (headers:get("content-type") or ""):find("^application/grpc")
  return is_grpc and read.path(headers):sub(2) or nil
end

function read.query(headers, name)
  return member(headers:get(":path"):match("%?(.*)"), "&", name, function(text)
    return decoded((text:gsub("%+", " ")))
  end)
end

function read.cookie(headers, name)
  local value = member(header(headers, "cookie"), ";", name, trimmed)
  return value and (value:gsub('^"', ""):gsub('"$', ""))
end

function read.lane(headers)
  for pair in (headers:get("baggage") or ""):gmatch("[^,]+") do
    local name = pair:match("^%s*ssg%.lane%s*=([^;]*)")
    if name and valid_lane(trimmed(name)) then return trimmed(name) end
  end
  return valid_lane(("/" .. (headers:get("service-lane") or "")):match("^.*/(.*)"))
end

function read.caller(headers)
  local name = decoded(headers:get("ssg-caller") or "")
  return name ~= "" and name or nil
end

function read.label(headers, name) return member(headers:get("ssg-labels"), ",", name, decoded) end

function read.ip(_, _, request)
  local address = request:streamInfo():downstreamRemoteAddress()
  return address:match("^%[.-([%d]+%.[%d.]+)%]") or address:match("^%[([%x:]+)")
    or address:match("^([%d.]+):")
end

function read.network(_, _, request)
  local ip = read.ip(nil, nil, request)
  if not ip then return nil end
  if ip:find("%.") then
    return "4" .. ip:gsub("(%d+)%.?", function(part) return bits_of(tonumber(part), 8) end)
  end
  local function groups(text)
    return (text:gsub("(%x+):?", function(part) return bits_of(tonumber(part, 16), 16) end))
  end
  local head, tail = ip:match("^(.*)::(.*)$")
  head, tail = groups(head or ip), groups(tail or "")
  return "6" .. head .. ("0"):rep(128 - #head - #tail) .. tail
end

function read.text(_, text) return text end

local function property(request, headers, key)
  local source, name = key:match("^(%a+):?(.*)$")
  return read[source](headers, name, request)
end

local function value_of(fact, request, headers)
  if fact.counter then
    local parts = {}
    for i, key in ipairs(fact.counter) do
      parts[i] = "," .. (property(request, headers, key) or ""):gsub("[^%w._-]", function(char)
        return ("%%%02X"):format(char:byte())
      end)
    end
    return table.concat(parts)
  end
  local value = property(request, headers, fact.key)
  if fact.salt then
    local is_known = value and value ~= ""
    return ("%.0f"):format(is_known and point_of(fact.salt .. "\0" .. value) or math.random(0, 2^32 - 1))
  end
  return value and (value:gsub("[%z\r\n]", "\1"))
end

local function write_facts(request, headers, facts)
  for name, fact in pairs(facts) do
    local value = value_of(fact, request, headers)
    if value then headers:replace(name, value) else headers:remove(name) end
  end
end

function envoy_on_request(request)
  local context, headers = request:filterContext(), request:headers()
  local facts = context:get("facts") or {}
  write_facts(request, headers, facts)
  if not context:get("has_entrances") then return end
  -- The changed headers make Envoy choose a route again. An entrance is a route that names a lane.
  local lane = request:metadata():get("lane")
  if lane then
    local members = {"ssg.lane=" .. lane}
    for pair in (headers:get("baggage") or ""):gmatch("[^,]+") do
      if not pair:find("^%s*ssg%.lane%s*=") then members[#members + 1] = pair end
    end
    headers:replace("baggage", table.concat(members, ","))
    headers:replace("service-lane", lane)
    write_facts(request, headers, facts)
  end
end

-- Envoy's limits have no setting for a body, so they name their answer in a header.
function envoy_on_response(response)
  local headers = response:headers()
  local name = headers:get("ssg-answer")
  local answer = name and response:filterContext():get(name)
  if not answer then return end
  headers:remove("ssg-answer")
  local is_grpc = headers:get("grpc-status")
  for key, value in pairs(answer.headers) do
    if not (is_grpc and key == "content-type") then headers:replace(key, value) end
  end
  if is_grpc then return end
  headers:replace(":status", answer.status)
  headers:replace("content-length", #answer.body)
  local body = response:body()
  if body then body:setBytes(answer.body) end
end
