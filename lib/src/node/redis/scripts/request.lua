-- Recognises the rounds of one request (see protocol/stored.rs).

-- Whether only a round of the request that has `asked` has taken the lock, or this is a rebuild's copy of an earlier one.
local function is_of_request(lock, asked)
  return lock.request == asked.request or lock.number < asked.number and lock.request == 'COPY_TAG' .. string.sub(asked.request, 7)
end
