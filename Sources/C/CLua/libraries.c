// The string, table, math and bit libraries, with guards that refuse what would overflow the stack or an int.
#include "sandbox.h"

#include <lua5.1/lua-bitop.h>
#include <math.h>

/// The matcher recurses once for each quantifier and parenthesis.
enum { PATTERN_DEPTH_MAX = 1000 };

void sandbox_open(lua_State *L, lua_CFunction open) {
    lua_pushcfunction(L, open);
    lua_call(L, 0, 1);
}

void sandbox_guard(lua_State *L, const luaL_Reg *guards) {
    for (; guards->name; guards++) {
        lua_getfield(L, -1, guards->name);
        lua_pushcclosure(L, guards->func, 1);
        lua_setfield(L, -2, guards->name);
    }
}

static void remove_field(lua_State *L, const char *name) {
    lua_pushnil(L);
    lua_setfield(L, -2, name);
}

static int string_match(lua_State *L) {
    size_t count, depth = 0;
    const char *pattern = luaL_checklstring(L, 2, &count);
    if (count > PATTERN_DEPTH_MAX) {
        for (; *pattern; pattern++) depth += strchr("?*+-()", *pattern) != NULL;
        if (depth > PATTERN_DEPTH_MAX) return luaL_error(L, "pattern too complex");
    }
    return sandbox_original(L);
}

static int string_find(lua_State *L) {
    return lua_toboolean(L, 4) ? sandbox_original(L) : string_match(L);
}

static int string_gsub(lua_State *L) {
    sandbox_check_stack(L);
    return string_match(L);
}

// The original copies byte by byte, and loops even for an empty string.
static int string_rep(lua_State *L) {
    Sandbox *self = sandbox_of(L);
    size_t count;
    const char *text = luaL_checklstring(L, 1, &count);
    double times = trunc(luaL_checknumber(L, 2));
    if (count == 0 || !(times > 0)) {
        lua_pushliteral(L, "");
        return 1;
    }
    sandbox_check_memory(self, times * count);
    size_t total = (size_t)times * count;
    char *bytes = lua_newuserdata(L, total);
    memcpy(bytes, text, count);
    for (size_t done = count; done < total; done *= 2) {
        memcpy(bytes + done, bytes, done < total - done ? done : total - done);
    }
    lua_pushlstring(L, bytes, total);
    return 1;
}

void sandbox_open_string(lua_State *L) {
    static const luaL_Reg guards[] = {
        {"find", string_find}, {"match", string_match},   {"gmatch", string_match},
        {"gsub", string_gsub}, {"rep", string_rep},       {NULL, NULL}};
    sandbox_open(L, luaopen_string);
    sandbox_guard(L, guards);
    remove_field(L, "dump");
    lua_getfield(L, -1, "gmatch");
    lua_setfield(L, -2, "gfind");
}

// A table with a few sparse keys can have a length near 2^31, which the library holds in an int.
static int64_t table_length(lua_State *L) {
    luaL_checktype(L, 1, LUA_TTABLE);
    size_t length = lua_objlen(L, 1);
    luaL_argcheck(L, length < 1 << 30, 1, "table is too long");
    return length;
}

static int table_insert(lua_State *L) {
    sandbox_check_writable(L, 1);
    int64_t length = table_length(L);
    // Finding the length is most of the cost of appending, and the original would repeat it.
    if (lua_gettop(L) == 2) {
        lua_rawseti(L, 1, (int)length + 1);
        return 0;
    }
    return sandbox_original(L);
}

static int table_visit(lua_State *L) {
    table_length(L);
    return sandbox_original(L);
}

static int table_sort(lua_State *L) {
    sandbox_check_stack(L);
    return table_visit(L);
}

void sandbox_open_table(lua_State *L) {
    static const luaL_Reg guards[] = {
        {"insert", table_insert}, {"remove", table_visit},  {"sort", table_sort},
        {"concat", table_visit},  {"maxn", table_visit},    {"foreach", table_visit},
        {"foreachi", table_visit}, {NULL, NULL}};
    sandbox_open(L, luaopen_table);
    sandbox_guard(L, guards);
}

// SplitMix64. The original shares the state of rand() with the process.
static int math_random(lua_State *L) {
    uint64_t bits = sandbox_of(L)->random += 0x9e3779b97f4a7c15;
    bits = (bits ^ bits >> 30) * 0xbf58476d1ce4e5b9;
    bits = (bits ^ bits >> 27) * 0x94d049bb133111eb;
    double fraction = ((bits ^ bits >> 31) >> 11) * 0x1p-53;
    int count = lua_gettop(L);
    if (count > 2) return luaL_error(L, "wrong number of arguments");
    if (count == 0) {
        lua_pushnumber(L, fraction);
        return 1;
    }
    double low = count == 2 ? luaL_checkinteger(L, 1) : 1, high = luaL_checkinteger(L, count);
    luaL_argcheck(L, low <= high, count, "interval is empty");
    lua_pushnumber(L, floor(fraction * (high - low + 1)) + low);
    return 1;
}

static int math_randomseed(lua_State *L) {
    sandbox_of(L)->random = luaL_checkinteger(L, 1);
    return 0;
}

void sandbox_open_math(lua_State *L) {
    static const luaL_Reg own[] = {
        {"random", math_random}, {"randomseed", math_randomseed}, {NULL, NULL}};
    sandbox_open(L, luaopen_math);
    luaL_register(L, NULL, own);
}

// The original negates a negative width, which overflows for -2^31 and for what wraps to it.
static int bit_tohex(lua_State *L) {
    if (!lua_isnone(L, 2)) {
        lua_pushnumber(L, fmax(-8, fmin(8, luaL_checknumber(L, 2))));
        lua_replace(L, 2);
    }
    return sandbox_original(L);
}

void sandbox_open_bit(lua_State *L) {
    static const luaL_Reg guards[] = {{"tohex", bit_tohex}, {NULL, NULL}};
    sandbox_open(L, luaopen_bit);
    sandbox_guard(L, guards);
}
