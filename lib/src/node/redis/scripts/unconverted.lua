-- Whether the value of the lock `~permits` shows holders without entries (see protocol/stored.rs).
local function is_unconverted(sign) return type(sign) == 'string' and string.sub(sign, NUMBER_FIELD) ~= 'CONVERTED' end
