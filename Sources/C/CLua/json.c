// cjson. It allocates with malloc, so it runs under a shield and its work is bounded beforehand. Its
// settings are not offered, because they would outlast the script.
#include "sandbox.h"

#include <lua5.1/lua-cjson.h>
#include <math.h>
#include <stdlib.h>

enum {
    /// The nesting at which cjson gives up.
    JSON_DEPTH_MAX = 1000,
    /// Per table: cjson fills up to ten holes of an array with null.
    TABLE_BYTES = 52,
    NUMBER_BYTES = 24,
    /// What printf takes for a number with a small exponent.
    NUMBER_NANOSECONDS = 500,
};

/// An estimate of what encoding a value takes.
typedef struct {
    int64_t bytes, nanoseconds;
} Cost;

// Calls the original with the only argument. `text` is erased if a limit is reached meanwhile.
static int call_shielded(lua_State *L, const char *text, size_t count) {
    Sandbox *self = sandbox_of(L);
    sandbox_check_stack(L);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_pushvalue(L, 1);
    sandbox_shield(self);
    self->json_count = count;
    self->json = (char *)text;
    int status = self->exceeded ? 0 : lua_pcall(L, 1, 1, 0);
    self->json = NULL;
    sandbox_unshield(self);
    return status ? luaL_error(L, "%s", lua_tostring(L, -1)) : 1;
}

static void add_scalar(lua_State *L, Cost *cost) {
    cost->bytes += 6;
    if (lua_type(L, -1) == LUA_TNUMBER) {
        // printf computes with as many bits as the exponent says.
        int exponent = 0;
        frexp(lua_tonumber(L, -1), &exponent);
        cost->bytes += NUMBER_BYTES;
        cost->nanoseconds += NUMBER_NANOSECONDS + 2 * abs(exponent);
    } else if (lua_type(L, -1) == LUA_TSTRING) {
        size_t count;
        const uint8_t *text = (const uint8_t *)lua_tolstring(L, -1, &count);
        // A control character becomes an escape of up to six bytes.
        for (size_t index = 0; index < count; index++) cost->bytes += text[index] < ' ' || text[index] == 127 ? 6 : 1;
    }
}

// Adds the cost of the value on top of the stack. False where cjson will stop with an error.
static bool add_value(lua_State *L, Cost *cost, int depth) {
    add_scalar(L, cost);
    // The text exists twice: in cjson's buffer and as a string.
    sandbox_check_memory(sandbox_of(L), 2 * cost->bytes);
    if (!lua_istable(L, -1)) return true;
    if (depth > JSON_DEPTH_MAX) return false;
    cost->bytes += TABLE_BYTES;
    luaL_checkstack(L, 3, "table is too deep");
    int64_t numbered = 0;
    bool is_sequence = true;
    for (lua_pushnil(L); lua_next(L, -2);) {
        if (!add_value(L, cost, depth + 1)) return false;
        lua_pop(L, 1);
        if (is_sequence && lua_type(L, -1) == LUA_TNUMBER && lua_tonumber(L, -1) == numbered + 1) {
            numbered++;
        } else {
            is_sequence = false;
            add_scalar(L, cost);
        }
    }
    // Only the keys of a sequence are certain not to be printed.
    if (!is_sequence) cost->nanoseconds += numbered * NUMBER_NANOSECONDS;
    return true;
}

static int encode(lua_State *L) {
    Sandbox *self = sandbox_of(L);
    luaL_argcheck(L, lua_gettop(L) == 1, 1, "expected 1 argument");
    int64_t before = self->time_left;
    Cost cost = {0};
    // cjson visits arrays in another order, so it might not stop where the estimate did.
    if (!add_value(L, &cost, 1)) {
        return luaL_error(L, "Cannot serialise, excessive nesting (%d)", JSON_DEPTH_MAX + 1);
    }
    // Emptied or colliding slots take time too. cjson passes over each table twice, which takes twice as long as the
    // walk above. The ticks overstate that by up to the grace period.
    int64_t left = self->time_left, walk = before - left - GRACE_NANOSECONDS;
    if (2 * (walk > 0 ? walk : 0) + cost.nanoseconds > left + TICK_NANOSECONDS) sandbox_exceed(self, CLUA_OUT_OF_TIME);
    return call_shielded(L, NULL, 0);
}

static int decode(lua_State *L) {
    luaL_argcheck(L, lua_gettop(L) == 1, 1, "expected 1 argument");
    size_t count;
    const char *text = luaL_checklstring(L, 1, &count);
    // cjson allocates a buffer of this size.
    sandbox_check_memory(sandbox_of(L), count);
    return call_shielded(L, text, count);
}

void sandbox_open_cjson(lua_State *L) {
    static const char *const kept[] = {"encode", "decode", "null", "_NAME", "_VERSION", NULL};
    static const luaL_Reg guards[] = {{"encode", encode}, {"decode", decode}, {NULL, NULL}};
    Sandbox *self = sandbox_of(L);
    lua_newtable(L);
    sandbox_shield(self);
    sandbox_open(L, luaopen_cjson);
    // A kept buffer is freed by a finalizer, and those of a dropped state do not run.
    lua_getfield(L, -1, "encode_keep_buffer");
    lua_pushboolean(L, false);
    lua_call(L, 1, 0);
    sandbox_unshield(self);
    for (const char *const *name = kept; *name; name++) {
        lua_getfield(L, -1, *name);
        lua_setfield(L, -3, *name);
    }
    lua_pop(L, 1);
    sandbox_guard(L, guards);
}
