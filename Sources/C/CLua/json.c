// cjson. It allocates with malloc, so it runs under a shield and its work is bounded beforehand. Its
// settings are not offered, because they would outlast the script.
#include "sandbox.h"

#include <lua5.1/lua-cjson.h>
#include <math.h>
#include <stdlib.h>
#include <time.h>

enum {
    /// The nesting at which cjson gives up.
    JSON_DEPTH_MAX = 1000,
    /// Per table: cjson fills up to ten holes of an array with null.
    STEPS_PER_TABLE = 40,
};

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

static int64_t steps_to_encode_scalar(lua_State *L) {
    int64_t steps = 2 * STEPS_PER_ELEMENT;
    if (lua_type(L, -1) == LUA_TNUMBER) {
        // printf computes with as many bits as the exponent says.
        int exponent = 0;
        frexp(lua_tonumber(L, -1), &exponent);
        steps += STEPS_PER_FORMAT + abs(exponent) / 4;
    } else if (lua_type(L, -1) == LUA_TSTRING) {
        size_t count;
        const uint8_t *text = (const uint8_t *)lua_tolstring(L, -1, &count);
        // A control character becomes an escape of up to six bytes.
        for (size_t index = 0; index < count; index++) steps += text[index] < ' ' || text[index] == 127 ? 3 : 1;
    }
    return steps;
}

// Charges for encoding the value on top of the stack. False where cjson will stop with an error.
static bool charge_value(lua_State *L, Sandbox *self, int depth) {
    sandbox_charge(self, steps_to_encode_scalar(L));
    if (!lua_istable(L, -1)) return true;
    if (depth > JSON_DEPTH_MAX) return false;
    sandbox_charge(self, STEPS_PER_TABLE);
    luaL_checkstack(L, 3, "table is too deep");
    int64_t numbered = 0;
    bool is_sequence = true;
    for (lua_pushnil(L); lua_next(L, -2);) {
        if (!charge_value(L, self, depth + 1)) return false;
        lua_pop(L, 1);
        if (is_sequence && lua_type(L, -1) == LUA_TNUMBER && lua_tonumber(L, -1) == numbered + 1) {
            numbered++;
        } else {
            is_sequence = false;
            sandbox_charge(self, steps_to_encode_scalar(L));
        }
    }
    // Only the keys of a sequence are certain not to be printed.
    if (!is_sequence) sandbox_charge(self, numbered * STEPS_PER_FORMAT);
    return true;
}

static int64_t wall_nanoseconds(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000000 + now.tv_nsec;
}

static int encode(lua_State *L) {
    Sandbox *self = sandbox_of(L);
    luaL_argcheck(L, lua_gettop(L) == 1, 1, "expected 1 argument");
    int64_t start = wall_nanoseconds(), steps = self->steps_left;
    // cjson visits arrays in another order, so it might not stop where the charges did.
    if (!charge_value(L, self, 1)) {
        return luaL_error(L, "Cannot serialise, excessive nesting (%d)", JSON_DEPTH_MAX + 1);
    }
    // Emptied or colliding slots take time but no steps. cjson passes over each table twice, which
    // takes twice as long as the walk above. That took no more than the CPU time used so far.
    int64_t walk = wall_nanoseconds() - start;
    int64_t printing = (steps - self->steps_left) * NANOSECONDS_PER_STEP;
    if (walk + printing > 1000 * 1000) {
        int64_t left = sandbox_time_left(), used = CPU_NANOSECONDS_MAX - left;
        if (2 * (walk < used ? walk : used) + printing > left) sandbox_exceed(self, LIMIT_TIME);
    }
    return call_shielded(L, NULL, 0);
}

static int decode(lua_State *L) {
    luaL_argcheck(L, lua_gettop(L) == 1, 1, "expected 1 argument");
    size_t count;
    const char *text = luaL_checklstring(L, 1, &count);
    sandbox_charge(sandbox_of(L), 40 + count);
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
