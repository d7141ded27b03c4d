-- The argument is the prefix of the keys.
local prefix, count = "", 0

function init(args)
    prefix = args[1]
end

function request()
    count = count + 1
    local headers = {["Authorization"] = "Bearer ada", ["Content-Type"] = "application/json"}
    headers["Idempotency-Key"] = prefix .. count
    return wrk.format("POST", nil, headers, '{"item": "lamp"}')
end
