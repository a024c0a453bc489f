-- Stores the projection of breakers, and publishes their state transitions.
-- KEYS: 1 the hash from service to JSON; 2 the watermark, "generation:revision" of the last finished state.
-- ARGV: 1 the command; 2 generation and 3 revision of the state being projected; then
--   inspect: services. Replies with the watermark's generation and revision (-1 if there is none), the number of entries, and for
--            each service the epoch up to which its transitions were published; -1: unknown, publish none.
--   write:   the channel; then for each entry its service, its value, the number of its transitions, and for each of them
--            the epoch and the message.
--   finish:  the services whose entries are to be removed.
-- Data of a later generation or revision is left unchanged.
local command, generation, revision = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3])

-- Remove anything else that is stored under these names.
for at, kind in ipairs({ 'hash', 'string' }) do
  local found = redis.call('TYPE', KEYS[at]).ok
  if found ~= kind and found ~= 'none' then redis.call('DEL', KEYS[at]) end
end

local words = { string.match(redis.call('GET', KEYS[2]) or '', '^(%d+):(%d+)$') }
local watermark = words[2] and { generation = tonumber(words[1]), revision = tonumber(words[2]) }

local function is_newer(one)
  return one and (one.generation > generation or (one.generation == generation and one.revision > revision))
end

local function stored(service)
  local value = redis.call('HGET', KEYS[1], service)
  local read, found = pcall(cjson.decode, value or '')
  if not read or type(found) ~= 'table' then return nil end
  local entry = {
    generation = tonumber(found.generation), revision = tonumber(found.revision), epoch = tonumber(found.epoch),
  }
  return entry.generation and entry.revision and entry.epoch and entry or nil
end

-- A record's first epoch is the log index at which it is created. Without an entry, it was created after the watermark, or its entry was lost.
local function published_epoch(entry)
  if entry then return entry.generation == generation and entry.epoch or -1 end
  return watermark and watermark.generation == generation and watermark.revision or -1
end

if command == 'inspect' then
  local reply = { watermark and watermark.generation or -1, watermark and watermark.revision or -1, redis.call('HLEN', KEYS[1]) }
  for at = 4, #ARGV do reply[#reply + 1] = published_epoch(stored(ARGV[at])) end
  return reply
end

if command == 'write' then
  local at = 5
  while at <= #ARGV do
    local service, transitions = ARGV[at], tonumber(ARGV[at + 2])
    local entry = stored(service)
    if not is_newer(entry) then
      local seen = published_epoch(entry)
      redis.call('HSET', KEYS[1], service, ARGV[at + 1])
      for transition = at + 3, at + 1 + 2 * transitions, 2 do
        if seen >= 0 and tonumber(ARGV[transition]) > seen then redis.call('PUBLISH', ARGV[4], ARGV[transition + 1]) end
      end
    end
    at = at + 3 + 2 * transitions
  end
end

if command == 'finish' then
  for at = 4, #ARGV do
    if not is_newer(stored(ARGV[at])) then redis.call('HDEL', KEYS[1], ARGV[at]) end
  end
  if not is_newer(watermark) then redis.call('SET', KEYS[2], ARGV[2] .. ':' .. ARGV[3]) end
end
return {}
