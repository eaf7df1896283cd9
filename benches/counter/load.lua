-- A script for wrk with one thread. Arguments: PATH BODY KEYS SECONDS MAX_REQUESTS.
--
-- It stops sending after SECONDS or MAX_REQUESTS and then waits for every response, so the server is left with no work
-- that wasn't counted. An `@` in the path or the body stands for the number of a key.
local ffi = require("ffi")
ffi.cdef("int clock_gettime(int, long *); int getpid(void); int kill(int, int);")
local CLOCK_MONOTONIC, SIGINT = 1, 2
local timespec = ffi.new("long[2]")
local requests = {}
local seconds, max_requests, started_at, main_thread
-- wrk asks for one request that it only validates.
local sent = -1
-- Only a response sets this. If the time could run out between a response and the next request, nothing would stop wrk.
local is_time_up = false
responses, failed, elapsed = 0, 0, 0

local function now()
  ffi.C.clock_gettime(CLOCK_MONOTONIC, timespec)
  return tonumber(timespec[0]) + tonumber(timespec[1]) / 1e9
end

local function is_over()
  return sent >= max_requests or is_time_up
end

function setup(thread)
  main_thread = thread
end

function init(args)
  seconds = tonumber(args[4])
  max_requests = tonumber(args[5])
  for key = 1, tonumber(args[3]) do
    local headers = { ["content-type"] = "application/json" }
    requests[key] = wrk.format("POST", (args[1]:gsub("@", key)), headers, (args[2]:gsub("@", key)))
  end
end

function request()
  if sent == 0 then started_at = now() end
  if sent > 0 and is_over() then return "" end
  sent = sent + 1
  return requests[(sent - 1) % #requests + 1]
end

function response(status)
  responses = responses + 1
  if status ~= 200 then failed = failed + 1 end
  is_time_up = now() - started_at >= seconds
  if responses == sent and is_over() then
    elapsed = now() - started_at
    wrk.thread:stop()
    ffi.C.kill(ffi.C.getpid(), SIGINT)
  end
end

function done()
  local format = '{"responses": %d, "failed": %d, "seconds": %f}'
  print(format:format(main_thread:get("responses"), main_thread:get("failed"), main_thread:get("elapsed")))
end
