-- Turns the paths in a response's `Location` and cookies back into those that the client uses.
--
-- Only entries with `rewrite-back` run this script. `entry.lua` names the two prefixes, neither of
-- which ends with a slash, and the two hosts.
local function is_under(path, prefix)
  return (path .. "/"):sub(1, #prefix + 1):lower() == (prefix .. "/"):lower()
end

-- Returns nothing for a path that the entry does not lead to.
local function outer_path(path, way)
  -- A service that reads `x-forwarded-prefix` has added the prefix by itself.
  if way.is_told and is_under(path, way.outer) then return path end
  if not is_under(path, way.inner) then return nil end
  -- Two slashes at the start would name another site.
  return (("/" .. way.outer .. path:sub(#way.inner + 1)):gsub("^[/\\]+", "/"))
end

local function outer_location(location, way)
  local origin, host, rest = location:match("^(%a*:?//([^/?#]*))(.*)")
  if not origin then origin, rest = "", location end
  if host and host:lower() ~= way.outer_host then
    if host:lower() ~= way.inner_host then return location end
    origin = ""
  end
  local path, tail = rest:match("^([^?#]*)(.*)")
  path = (host or path:find("^/")) and outer_path(path == "" and "/" or path, way)
  return path and origin .. path .. tail or location
end

local function outer_cookie(cookie, way)
  -- Browsers accept such a cookie only for the path `/`.
  if cookie:lower():find("^__host%-") then return cookie end
  -- The gateway's own cookie must also reach scripts outside the prefix.
  if cookie:find("^ssg%-version%-") then return cookie end
  return (cookie:gsub("(;%s*[Pp][Aa][Tt][Hh]=)(/[^;%s]*)", function(name, path)
    local covers_all = is_under(way.inner, (path:gsub("/$", "")))
    return name .. (outer_path(covers_all and way.inner or path, way) or path)
  end))
end

function envoy_on_response(response)
  local way = (response:streamInfo():dynamicMetadata():get("ssg-back") or {}).way
  if not way then return end
  local headers, cookies = response:headers(), {}
  local location = headers:get("location")
  if location then headers:replace("location", outer_location(location, way)) end
  for at = 1, headers:getNumValues("set-cookie") do
    cookies[at] = outer_cookie(headers:getAtIndex("set-cookie", at - 1), way)
  end
  headers:remove("set-cookie")
  for _, cookie in ipairs(cookies) do headers:add("set-cookie", cookie) end
end
