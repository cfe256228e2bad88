// The `redis` table.
#include "sandbox.h"

/// The buffer of a larger reply is freed as soon as it has been read.
enum { KEPT_REPLY_BYTES_MAX = 1 << 20 };

// Pushes {field = the value on top of the stack} in its place.
static int wrap(lua_State *L, const char *field) {
    lua_createtable(L, 0, 1);
    lua_insert(L, -2);
    lua_setfield(L, -2, field);
    return 1;
}

static int fail(lua_State *L, const char *message, bool raises) {
    lua_pushfstring(L, "ERR %s", message);
    wrap(L, "err");
    return raises ? lua_error(L) : 1;
}

static int run_command(lua_State *L, bool raises) {
    Sandbox *self = sandbox_of(L);
    int count = lua_gettop(L);
    if (count == 0) {
        return fail(L, "Please specify at least one argument for this redis lib call", raises);
    }
    for (int index = 1; index <= count; index++) {
        if (lua_isstring(L, index)) continue;
        return fail(L, "Lua redis lib command arguments must be strings or integers", raises);
    }
    sandbox_write_command(L);
    lua_settop(L, 0);
    self->input.count = 0;
    clua_bytes command = {self->scratch.start, self->scratch.count};
    sandbox_enter_host(self);
    sandbox_leave_host(L, self->exceeded || self->host->call(self->host->context, command, self->version));
    sandbox_push_reply(L);
    bool is_error = self->input.start[0] == '-';
    sandbox_shield(self);
    sandbox_reset_buffer(&self->input, KEPT_REPLY_BYTES_MAX);
    sandbox_unshield(self);
    return raises && is_error ? lua_error(L) : 1;
}

void clua_set_reply(Sandbox *self, clua_bytes reply) {
    sandbox_append(self, &self->input, reply.start, reply.count);
}

static int call(lua_State *L) { return run_command(L, true); }

static int pcall(lua_State *L) { return run_command(L, false); }

static bool has_one_string(lua_State *L) { return lua_gettop(L) == 1 && lua_type(L, 1) == LUA_TSTRING; }

static int status_reply(lua_State *L) {
    return has_one_string(L) ? wrap(L, "ok") : fail(L, "wrong number or type of arguments", false);
}

static int error_reply(lua_State *L) {
    if (!has_one_string(L)) return fail(L, "wrong number or type of arguments", false);
    const char *text = lua_tostring(L, 1);
    if (*text == '-') text++;
    size_t count = strlen(text);
    while (count && (text[count - 1] == '\r' || text[count - 1] == '\n')) count--;
    // The first of several words is the code.
    lua_pushstring(L, strchr(text, ' ') ? "" : "ERR ");
    lua_pushlstring(L, text, count);
    lua_concat(L, 2);
    return wrap(L, "err");
}

void sandbox_sha1_hex(Sandbox *self, clua_bytes input, char *digits) {
    uint8_t digest[20] = {0};
    sandbox_shield(self);
    self->host->sha1(self->host->context, input, digest);
    sandbox_unshield(self);
    for (int index = 0; index < 20; index++) {
        digits[2 * index] = "0123456789abcdef"[digest[index] >> 4];
        digits[2 * index + 1] = "0123456789abcdef"[digest[index] & 15];
    }
}

static int sha1hex(lua_State *L) {
    if (lua_gettop(L) != 1) return fail(L, "wrong number of arguments", true);
    Sandbox *self = sandbox_of(L);
    clua_bytes input;
    input.start = lua_tolstring(L, 1, &input.count);
    // The host cannot be interrupted, and needs about a nanosecond per byte.
    if ((int64_t)input.count > self->time_left + TICK_NANOSECONDS) sandbox_exceed(self, CLUA_OUT_OF_TIME);
    char digits[40];
    sandbox_sha1_hex(self, input, digits);
    lua_pushlstring(L, digits, sizeof digits);
    return 1;
}

static int discard_log(lua_State *L) {
    if (lua_gettop(L) < 2) return fail(L, "redis.log() requires two arguments or more.", true);
    if (!lua_isnumber(L, 1)) return fail(L, "First argument must be a number (log level).", true);
    lua_Integer level = lua_tointeger(L, 1);
    return level < 0 || level > 3 ? fail(L, "Invalid debug level.", true) : 0;
}

static int setresp(lua_State *L) {
    if (lua_gettop(L) != 1) return fail(L, "redis.setresp() requires one argument.", true);
    lua_Integer version = lua_tointeger(L, 1);
    if (version != 2 && version != 3) return fail(L, "RESP version must be 2 or 3.", true);
    sandbox_of(L)->version = (int)version;
    return 0;
}

static int set_repl(lua_State *L) {
    if (lua_gettop(L) != 1) return fail(L, "redis.set_repl() requires one argument.", true);
    if ((lua_tointeger(L, 1) & ~3) == 0) return 0;
    return fail(L, "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.", true);
}

static int replicate_commands(lua_State *L) {
    lua_pushboolean(L, true);
    return 1;
}

void sandbox_open_redis(lua_State *L) {
    static const luaL_Reg functions[] = {
        {"call", call},       {"pcall", pcall},       {"status_reply", status_reply},
        {"sha1hex", sha1hex}, {"log", discard_log},   {"error_reply", error_reply},
        {"setresp", setresp}, {"set_repl", set_repl}, {"replicate_commands", replicate_commands},
        {NULL, NULL}};
    static const struct {
        const char *name;
        int value;
    } constants[] = {
        {"LOG_DEBUG", 0}, {"LOG_VERBOSE", 1}, {"LOG_NOTICE", 2}, {"LOG_WARNING", 3},
        {"REPL_NONE", 0}, {"REPL_AOF", 1},    {"REPL_SLAVE", 2}, {"REPL_REPLICA", 2},
        {"REPL_ALL", 3},  {"REDIS_VERSION_NUM", 0x070200},
    };
    lua_newtable(L);
    luaL_register(L, NULL, functions);
    for (size_t index = 0; index < sizeof constants / sizeof *constants; index++) {
        lua_pushinteger(L, constants[index].value);
        lua_setfield(L, -2, constants[index].name);
    }
    lua_pushliteral(L, "7.2.0");
    lua_setfield(L, -2, "REDIS_VERSION");
}
