-- Arguments: the key, and "new" to append a counter to it.
local key, new, count = "", false, 0

function init(args)
    key, new = args[1], args[2] == "new"
end

function request()
    count = count + 1
    local headers = {["Authorization"] = "Bearer ada", ["Content-Type"] = "application/json"}
    headers["Idempotency-Key"] = new and key .. count or key
    return wrk.format("POST", nil, headers, '{"item": "lamp"}')
end
