-- For wrk: posts lines of the file BODIES with random idempotency keys, and ends with a line of JSON.

local bodies = {}
for line in io.lines(os.getenv("BODIES")) do table.insert(bodies, line) end

-- With the same seed, a second run would only send duplicates.
math.randomseed(tonumber(os.getenv("SEED")))
local function random_hex() return string.format("%08x", math.random(2 ^ 30)) end

wrk.headers["Content-Type"] = "application/json"
if os.getenv("TOKEN") ~= "" then wrk.headers["Authorization"] = "Bearer " .. os.getenv("TOKEN") end

function request()
  wrk.headers["Idempotency-Key"] = random_hex() .. random_hex() .. random_hex() .. random_hex()
  return wrk.format("POST", nil, nil, bodies[math.random(#bodies)])
end

function done(summary, latency)
  local errors = summary.errors
  local failed = errors.status + errors.connect + errors.read + errors.write + errors.timeout
  print(string.format('{"accepted": %d, "failed": %d, "seconds": %f, "p99_ms": %f}',
    summary.requests - errors.status, failed, summary.duration / 1e6, latency:percentile(99) / 1e3))
end
