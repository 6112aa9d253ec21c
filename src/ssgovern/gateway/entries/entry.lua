-- Admits a request to an entry, and hands it to the routes of the entry's service.
--
-- Envoy lets a request go on after a fault in a script. So an entry's own route only answers 503,
-- and the last statement here is the only way to a service. The entry comes as the route's
-- metadata: no text of a rule is part of this script. `KEYS` and `claims.lua` are put before it.
-- During an upgrade it meets the last release's metadata, so a new field must be optional.
local band, bxor, bnot, ror, shr, int = bit.band, bit.bxor, bit.bnot, bit.ror, bit.rshift, bit.tobit

local consumers = {}
for digest, name in KEYS:gmatch("(%x+)=(%S+)") do consumers[digest] = consumers[digest] or name end

-- SHA-256 (FIPS 180-4). Its constants are the fractions of the roots of the first primes.
local START, ROUND = {}, {}
for n = 2, 311 do
  local is_prime = true
  for d = 2, n - 1 do is_prime = is_prime and n % d ~= 0 end
  if is_prime then
    ROUND[#ROUND + 1] = int(math.floor(n ^ (1 / 3) % 1 * 2 ^ 32))
    if #START < 8 then START[#START + 1] = int(math.floor(n ^ 0.5 % 1 * 2 ^ 32)) end
  end
end

local function sha256(text)
  local bits = #text * 8
  text = text .. "\128" .. ("\0"):rep((55 - #text) % 64 + 6) .. string.char(shr(bits, 8), bits % 256)
  local state, w = {unpack(START)}, {}
  for at = 0, #text - 1, 64 do
    for i = 1, 16 do
      local a, b, c, d = text:byte(at + 4 * i - 3, at + 4 * i)
      w[i] = int(((a * 256 + b) * 256 + c) * 256 + d)
    end
    for i = 17, 64 do
      local x, y = w[i - 15], w[i - 2]
      w[i] = int(w[i - 16] + w[i - 7] + bxor(ror(x, 7), ror(x, 18), shr(x, 3))
        + bxor(ror(y, 17), ror(y, 19), shr(y, 10)))
    end
    local a, b, c, d, e, f, g, h = unpack(state)
    for i = 1, 64 do
      local one = h + bxor(ror(e, 6), ror(e, 11), ror(e, 25)) + bxor(band(e, f), band(bnot(e), g))
        + ROUND[i] + w[i]
      local two = bxor(ror(a, 2), ror(a, 13), ror(a, 22)) + bxor(band(a, b), band(a, c), band(b, c))
      a, b, c, d, e, f, g, h = int(one + two), a, b, c, int(d + one), e, f, g
    end
    for i, each in ipairs({a, b, c, d, e, f, g, h}) do state[i] = int(state[i] + each) end
  end
  for i = 1, 8 do state[i] = bit.tohex(state[i]) end
  return table.concat(state)
end

-- Only valid keys are remembered, so clients cannot fill the table.
local KEY_BYTES_MAX, seen = 512, {}

local function consumer_of(key)
  if not key or #key > KEY_BYTES_MAX then return nil end
  seen[key] = seen[key] or consumers[sha256(key)]
  return seen[key]
end

-- Requests ----------------------------------------------------------------------------------

local function refuse(request, status, text, challenge)
  local headers = {[":status"] = status, ["content-type"] = "text/plain; charset=utf-8"}
  headers["www-authenticate"] = challenge
  request:respond(headers, text .. "\n")
end

-- Sends a response that the user wrote, which no error page may replace.
local function pass_on(request, headers, body)
  request:streamInfo():dynamicMetadata():set("ssg-written", "by_user", true)
  request:respond(headers, body)
end

local function unquoted(text)
  return (text:gsub("%%(%x%x)", function(hex) return string.char(tonumber(hex, 16)) end))
end

-- Removes other spellings of the headers that the entry decides: WSGI reads `x_user` as `x-user`.
local function remove_forged(headers, reserved)
  local forged = {}
  for name in pairs(headers) do
    local proper = reserved[(name:gsub("_", "-"))]
    if proper and proper ~= name then forged[#forged + 1] = name end
  end
  for _, name in ipairs(forged) do headers:remove(name) end
end

local function clean_baggage(headers)
  local baggage = headers:get("baggage")
  if not baggage then return end
  local kept = {}
  for member in baggage:gmatch("[^,]+") do
    if not unquoted(member):lower():find("^[^%w]*ssg%.") then kept[#kept + 1] = member end
  end
  if kept[1] then headers:replace("baggage", table.concat(kept, ",")) else headers:remove("baggage") end
end

-- Saves the inputs of a rollout's routes (`browsers.py`) from the entry's edits.
local function note_browser(headers)
  local is_page = (headers:get("accept") or ""):find("text/html", 1, true)
  local cookies = headers:get("cookie")
  if not (is_page or cookies) then return end
  local noted = {is_page and "page" or nil}
  for cookie in (cookies or ""):gmatch("ssg%-version%-[%w=.-]+") do
    noted[#noted + 1] = cookie
  end
  if noted[1] then headers:replace("ssg-browser", table.concat(noted, ";") .. ";") end
end

local function name_client(headers, client)
  headers:replace("x-forwarded-for", client)
  if headers:get("x-real-ip") then headers:replace("x-real-ip", client) end
end

-- Envoy has found the client behind the trusted proxies. Only they can vouch for the scheme.
local function clean_forwarded(request, headers)
  local stream = request:streamInfo()
  local address = stream:downstreamRemoteAddress()
  -- Only an address from `x-forwarded-for` has no port. Others are the connection's own, or
  -- come from the PROXY protocol, whose sender passes on the client's headers unchecked.
  if address:find(":0$") then
    headers:remove("ssg-ignored")
  else
    headers:replace("x-forwarded-proto", stream:downstreamSslConnection() and "https" or "http")
  end
  name_client(headers, address:match("^%[(.*)%]") or address:match("^[^:]*"))
end

local PRIVATE = {"^10%.", "^192%.168%.", "^172%.1[6-9]%.", "^172%.2%d%.", "^172%.3[01]%.",
  "^100%.6[4-9]%.", "^100%.[7-9]%d%.", "^100%.1[01]%d%.", "^100%.12[0-7]%.", "^169%.254%.",
  "^f[cd]%x%x:", "^fe80:"}

-- Whether the peer may be an undeclared balancer. One for TCP adds no header, but is a neighbour.
local function may_be_balancer(headers, entry)
  if headers:get("ssg-ignored") then return true end
  if entry.is_behind_proxies then return false end
  for _, network in ipairs(PRIVATE) do
    if headers:get("x-forwarded-for"):find(network) then return true end
  end
  return false
end

local has_warned_of_proxy = false

local function warn_of_proxy(headers)
  has_warned_of_proxy = true
  io.stderr:write("warning: X-Forwarded-For from " .. (headers:get("x-forwarded-for") or "a peer")
    .. " is ignored, so limits take all its users for one client, and entries with `allow` or `deny`"
    .. " refuse them. If it is your load balancer, name it with --trusted-proxies or --proxy-protocol."
    .. " If you have none, use --trusted-proxies none\n")
end

-- Returns the first key, and removes all keys so that the service does not receive them.
local function take_key(headers, places)
  local key
  for _, place in ipairs(places) do
    if place.header then
      local value = headers:get(place.header)
      headers:remove(place.header)
      key = key or value and (value:match("^[Bb]earer +(.*)") or value)
    else
      local path, query = headers:get(":path"):match("^([^?]*)%??(.*)")
      local kept = {}
      for pair in query:gmatch("[^&]+") do
        local name, value = pair:match("^([^=]*)=?(.*)")
        if name == place.query then key = key or unquoted(value) else kept[#kept + 1] = pair end
      end
      headers:replace(":path", kept[1] and path .. "?" .. table.concat(kept, "&") or path)
    end
  end
  return key
end

local NOT_ASKED = {["content-length"] = true, ["transfer-encoding"] = true, connection = true,
  upgrade = true, expect = true, ["accept-encoding"] = true, ["ssg-to"] = true, ["ssg-path"] = true,
  ["ssg-ignored"] = true, ["ssg-browser"] = true}
local RELAYED = {":status", "content-type", "location", "www-authenticate", "set-cookie", "retry-after"}

local function ask(request, headers, check)
  local question = {}
  for name, value in pairs(headers) do
    if not NOT_ASKED[name] then
      question[name] = question[name] and question[name] .. "," .. value or value
    end
  end
  question["x-forwarded-method"], question["x-forwarded-uri"] = question[":method"], question[":path"]
  question[":method"], question[":path"], question[":scheme"] = "GET", check.path, "http"
  local options = {timeout_ms = check.timeout_ms, send_xff = false, return_duplicate_headers = true}
  local answer, body = request:httpCall(check.cluster, question, nil, options)
  local class = answer[":status"]:sub(1, 1)
  if class == "3" or class == "4" then
    local relayed = {}
    for _, name in ipairs(RELAYED) do relayed[name] = answer[name] end
    return pass_on(request, relayed, body)
  elseif class ~= "2" then
    return refuse(request, "503", "The request could not be checked.")
  end
  -- The call has ended the old handle of the headers.
  headers = request:headers()
  for _, name in ipairs(check.copy) do
    local value = answer[name]
    if value then
      headers:replace(name, type(value) == "table" and table.concat(value, ",") or value)
    elseif name ~= "ssg-consumer" then
      headers:remove(name)
    end
  end
  return true
end

local function is_admitted(request, headers, entry)
  if entry.keys then
    local name = consumer_of(take_key(headers, entry.keys.places))
    if not name then return refuse(request, "401", "A valid API key is needed.", "ApiKey") end
    headers:replace("ssg-consumer", name)
    if entry.keys.consumers and not entry.keys.consumers[name] then
      return refuse(request, "403", "This API key is not allowed here.")
    end
  elseif entry.claims then
    -- Only Envoy's filter for tokens can have set this header.
    local is_exact, values = pcall(claim_headers, request, headers:get("ssg-payload"), entry.claims, entry.audiences)
    headers:remove("ssg-payload")
    if not is_exact then return refuse(request, "401", "A claim of the token does not fit in a header.", "Bearer") end
    if not values then return refuse(request, "403", "The token's audience differs in its scheme or final slash.") end
    if not values["ssg-consumer"] then return refuse(request, "401", "The token names no consumer.", "Bearer") end
    for name, value in pairs(values) do
      if value then headers:replace(name, value) else headers:remove(name) end
    end
  end
  return not entry.ask or ask(request, headers, entry.ask)
end

local HELD_BYTES_MAX = 16 * 2 ^ 20

-- Waits for the whole body, so that a slow client occupies no worker of the service, and returns
-- whether it fits. Envoy answers 413 if one of unknown length outgrows the route's buffer.
local function hold_body(request, bytes_max)
  local headers = request:headers()
  local length = tonumber(headers:get("content-length") or "")
  if length and length > math.min(bytes_max, HELD_BYTES_MAX) then return length <= bytes_max end
  if headers:get("upgrade") and headers:get(":method") == "GET" then return true end
  local body = request:body()
  if length or not body then return true end
  -- Django under WSGI reads a body without this header as empty.
  request:headers():replace("content-length", ("%d"):format(body:length()))
  return body:length() <= bytes_max
end

-- Escapes may be in either case.
local function is_under(path, prefix)
  local start = (path .. "/"):sub(1, #prefix + 1)
  return start == prefix .. "/" or start:gsub("%%%x%x", string.upper) == prefix:gsub("%%%x%x", string.upper) .. "/"
end

local function joined(pieces, parts, spelled)
  local texts = {}
  for i, piece in ipairs(pieces) do texts[i] = type(piece) == "number" and spelled(assert(parts[piece])) or piece end
  return table.concat(texts)
end

-- A part of the path must not become a parameter of its own.
local function as_value(text)
  return (text:gsub("[^%w%%/._~-]", function(char) return ("%%%02X"):format(char:byte()) end))
end

-- The entry's parameters replace the client's, since servers disagree on which of two counts.
local function with_parameters(query, entry, parts)
  local kept = {joined(entry.query, parts, as_value)}
  for pair in query:sub(2):gmatch("[^&]+") do
    if not entry.parameters[unquoted((pair:match("^[^=]*"):gsub("%+", " ")))] then kept[#kept + 1] = pair end
  end
  return "?" .. table.concat(kept, "&")
end

local function origin_of(headers, entry)
  if not (entry.scheme or entry.port) then return entry.origin end
  local scheme = entry.scheme or headers:get("x-forwarded-proto")
  local is_usual = not entry.port or entry.port == (scheme == "https" and "443" or "80")
  return scheme .. "://" .. headers:get(":authority"):gsub(":%d*$", "") .. (is_usual and "" or ":" .. entry.port)
end

-- Tells `back.lua` how to undo the changes of the path and the host.
local function name_way_back(request, headers, entry)
  if not is_under(headers:get(":path"):match("^[^?]*"), entry.back.outer) then return end
  local host = headers:get(":authority"):lower()
  request:streamInfo():dynamicMetadata():set("ssg-back", "way", {
    outer = entry.back.outer, inner = entry.back.inner, is_told = entry.strip ~= nil,
    outer_host = host, inner_host = (entry.set and entry.set[":authority"] or host):lower()})
end

-- Returns the new path and the query, or nothing if the pieces make a segment that leads upwards.
local function rewritten(headers, entry)
  local path, query = headers:get(":path"):match("^([^?]*)(.*)")
  headers:replace("x-envoy-original-path", path)
  if entry.strip then
    if not is_under(path, entry.strip) then return path, query end
    headers:replace("x-forwarded-prefix", entry.strip)
    return #path > #entry.strip and path:sub(#entry.strip + 1) or "/", query
  end
  if entry.drops_query then query = "" end
  if not entry.pieces then return path, query end
  local parts = {path:match(entry.pattern)}
  if entry.query then query = with_parameters(query, entry, parts) end
  path = joined(entry.pieces, parts, tostring):gsub("//+", "/")
  if not (path .. "/"):find("/%.%.?[/;]") then return path, query end
end

-- Converting metadata takes longer than all the rest. The collector empties this table.
local entries = setmetatable({}, {__mode = "v"})

function envoy_on_request(request)
  local metadata = request:metadata()
  local id = metadata:get("id")
  if not id then
    -- An entry with weights has no metadata: each of its sides has a context instead.
    metadata = request:filterContext()
    id = metadata:get("id")
  end
  if not id then return refuse(request, "404", "No entry matches this request.") end
  local entry, headers = entries[id] or metadata:get("entry"), request:headers()
  entries[id] = entry
  headers:replace("ssg-entry", entry.name)
  clean_baggage(headers)
  note_browser(headers)
  if entry.is_behind_proxies then clean_forwarded(request, headers) end
  local mapped = (headers:get("x-forwarded-for") or ""):match("^::ffff:(%d+%.[%d.]+)$")
  if mapped then name_client(headers, mapped) end
  if not has_warned_of_proxy and headers:get("ssg-ignored") then warn_of_proxy(headers) end
  if entry.needs_client and may_be_balancer(headers, entry) then
    if not has_warned_of_proxy then warn_of_proxy(headers) end
    return refuse(request, "403", "The client's address is not known: the gateway needs --trusted-proxies.")
  end
  if entry.reserved then remove_forged(headers, entry.reserved) end
  if not is_admitted(request, headers, entry) then return end
  if entry.answer then return pass_on(request, entry.answer, entry.body) end
  if entry.body_bytes_max and not hold_body(request, entry.body_bytes_max) then
    return refuse(request, "413", "The request's body is too large.")
  end

  headers = request:headers()
  if entry.withheld then take_key(headers, entry.withheld) end
  if entry.back then name_way_back(request, headers, entry) end
  if entry.strip or entry.pieces or entry.base or entry.status then
    local path, query = rewritten(headers, entry)
    if not path then return refuse(request, "400", "The path is ambiguous.") end
    if entry.status then
      local location = origin_of(headers, entry) .. path .. query
      local own = headers:get("x-forwarded-proto") .. "://" .. headers:get(":authority") .. headers:get(":path")
      if (entry.scheme or entry.port) and location == own then
        return refuse(request, "508", "This entry redirects to itself. To send plain HTTP to HTTPS, use https-only.")
      end
      return request:respond({[":status"] = entry.status, location = location .. (entry.fragment or "")})
    end
    headers:replace(":path", (entry.base or "") .. path .. query)
  end
  if entry.set then
    for _, name in ipairs(entry.remove) do headers:remove(name) end
    for name, value in pairs(entry.set) do headers:replace(name, value) end
    for name, value in pairs(entry.add or {}) do headers:add(name, value) end
  end
  headers:replace("ssg-to", entry.to)
end
