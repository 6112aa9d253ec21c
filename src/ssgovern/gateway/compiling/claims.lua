-- Removes the lane and the caller that an outside user claims, as `sdk/hooks/header_trust.py` does.

local function is_private(address)
  local a, b = address:gsub("^%[::ffff:", ""):match("^(%d+)%.(%d+)%.")
  if not a then
    return address:find("^%[::1%]") or address:find("^%[f[cd]%x%x:") or address:find("^%[fe80:")
  end
  a, b = tonumber(a), tonumber(b)
  return a == 10 or a == 127 or (a == 192 and b == 168) or (a == 169 and b == 254)
    or (a == 172 and b >= 16 and b < 32) or (a == 100 and b >= 64 and b < 128)
end

local function is_direct(headers, stream)
  return not (headers:get("x-forwarded-for") or headers:get("x-real-ip") or headers:get("forwarded"))
    and stream:protocol() ~= "HTTP/1.0" and is_private(stream:downstreamDirectRemoteAddress())
end

-- In any spelling, because a tracing library may decode or lower a key.
local function names_lane(member)
  local key = member:match("^[^=]*"):gsub("%%(%x%x)", function(hex)
    return string.char(tonumber(hex, 16))
  end)
  return key:lower():find("^[%s+]*ssg%.lane[%s+]*$")
end

function envoy_on_request(request)
  local context, headers = request:filterContext(), request:headers()
  local key = context:get("key")
  if key ~= "" and headers:get("ssg-member") == key then return end
  if not context:get("is_edge") and is_direct(headers, request:streamInfo()) then return end
  -- Some servers read `_` in a name as `-`.
  for _, name in ipairs({"service-lane", "ssg-caller", "ssg-labels"}) do
    headers:remove(name)
    headers:remove((name:gsub("-", "_")))
  end
  local others = {}
  for member in (headers:get("baggage") or ""):gmatch("[^,]+") do
    if not names_lane(member) then others[#others + 1] = member end
  end
  if others[1] then headers:replace("baggage", table.concat(others, ",")) else headers:remove("baggage") end
end
