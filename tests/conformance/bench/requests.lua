-- The arguments are the prefix of the keys, and the body.
local prefix, body, count = "", "", 0

function init(args)
    prefix, body = args[1], args[2]
end

function request()
    count = count + 1
    local headers = {["Authorization"] = "Bearer ada", ["Content-Type"] = "application/json"}
    headers["Idempotency-Key"] = prefix .. count
    return wrk.format("POST", nil, headers, body)
end
