// The global variables of scripts: a selection of Lua's base functions, and the libraries.
#include "sandbox.h"

static int checked_write(lua_State *L) {
    sandbox_check_writable(L, 1);
    return sandbox_original(L);
}

static int read_through_view(lua_State *L) {
    sandbox_unseal(L, 1);
    return sandbox_original(L);
}

// The upvalue is the guarded `next`.
static int pairs(lua_State *L) {
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_pushvalue(L, 1);
    lua_pushnil(L);
    return 3;
}

// The original computes the length of the range in an int, which overflows.
static int unpack(lua_State *L) {
    luaL_checktype(L, 1, LUA_TTABLE);
    int64_t first = luaL_optint(L, 2, 1);
    int64_t last = luaL_optint(L, 3, (int)lua_objlen(L, 1));
    if (first > last) return 0;
    int64_t count = last - first + 1;
    if (count > LUAI_MAXCSTACK || !lua_checkstack(L, (int)count)) {
        return luaL_error(L, "too many results to unpack");
    }
    for (int64_t index = first; index <= last; index++) lua_rawgeti(L, 1, (int)index);
    return (int)count;
}

// The stack holds the results or the error of a protected call, from index `first`.
static int finish_protected(lua_State *L, int status, int first) {
    Sandbox *self = sandbox_of(L);
    if (self->aborted) return lua_error(L);
    lua_pushboolean(L, status == 0);
    lua_insert(L, first);
    return lua_gettop(L) - first + 1;
}

static int pcall(lua_State *L) {
    luaL_checkany(L, 1);
    int status = lua_pcall(L, lua_gettop(L) - 1, LUA_MULTRET, 0);
    luaL_checkstack(L, 2, "too many results");
    // As in Redis, the error of a command is caught as its text.
    if (status && lua_istable(L, -1)) {
        lua_pushliteral(L, "err");
        lua_rawget(L, -2);
        lua_remove(L, lua_isstring(L, -1) ? -2 : -1);
    }
    return finish_protected(L, status, 1);
}

static int handle_unless_aborted(lua_State *L) {
    if (sandbox_of(L)->aborted) return 1;
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_insert(L, 1);
    lua_call(L, 1, 1);
    return 1;
}

static int xpcall(lua_State *L) {
    luaL_checkany(L, 2);
    lua_settop(L, 2);
    lua_pushcclosure(L, handle_unless_aborted, 1);
    lua_insert(L, 1);
    int status = lua_pcall(L, 0, LUA_MULTRET, 1);
    luaL_checkstack(L, 1, "too many results");
    return finish_protected(L, status, 2);
}

// Objects are numbered in each run, because addresses differ between processes.
static int tostring(lua_State *L) {
    Sandbox *self = sandbox_of(L);
    int type = lua_type(L, 1);
    if (type != LUA_TTABLE && type != LUA_TFUNCTION) return sandbox_original(L);
    if (luaL_callmeta(L, 1, "__tostring")) return 1;
    if (self->named_objects == 0) {
        lua_newtable(L);
        lua_rawseti(L, LUA_REGISTRYINDEX, self->object_names);
    }
    lua_rawgeti(L, LUA_REGISTRYINDEX, self->object_names);
    lua_pushvalue(L, 1);
    lua_rawget(L, -2);
    if (!lua_isnil(L, -1)) return 1;
    char name[32];
    snprintf(name, sizeof name, "%s: 0x%08x", lua_typename(L, type), ++self->named_objects);
    lua_pushstring(L, name);
    lua_pushvalue(L, 1);
    lua_pushvalue(L, -2);
    lua_rawset(L, -5);
    return 1;
}

// The collector is shared, so scripts can only ask for its count.
static int collectgarbage(lua_State *L) {
    static const char *const options[] = {"count", "step",     "collect",    "stop",
                                          "restart", "setpause", "setstepmul", NULL};
    int option = luaL_checkoption(L, 1, "collect", options);
    if (option == 1) {
        lua_pushboolean(L, true);
    } else {
        lua_pushinteger(L, option == 0 ? lua_gc(L, LUA_GCCOUNT, 0) : 0);
    }
    return 1;
}

static int undefined(lua_State *L) {
    const char *name = lua_isstring(L, 2) ? lua_tostring(L, 2) : luaL_typename(L, 2);
    return luaL_error(L, "Script attempted to access nonexistent global variable '%s'", name);
}

void sandbox_open_globals(lua_State *L) {
    static const char *const kept[] = {
        "_VERSION", "assert", "error",  "gcinfo",       "getmetatable", "ipairs",   "next", "rawequal",
        "rawget",   "rawset", "select", "setmetatable", "tonumber",     "tostring", "type", NULL};
    static const luaL_Reg guards[] = {
        {"rawset", checked_write},   {"setmetatable", checked_write}, {"rawget", read_through_view},
        {"next", read_through_view}, {"tostring", tostring},          {NULL, NULL}};
    static const luaL_Reg own[] = {{"unpack", unpack}, {"pcall", pcall}, {"xpcall", xpcall},
                                   {"collectgarbage", collectgarbage},   {NULL, NULL}};
    static const struct {
        const char *name;
        void (*open)(lua_State *);
    } libraries[] = {
        {"string", sandbox_open_string},     {"table", sandbox_open_table},
        {"math", sandbox_open_math},         {"bit", sandbox_open_bit},
        {"cjson", sandbox_open_cjson},       {"cmsgpack", sandbox_open_cmsgpack},
        {"struct", sandbox_open_struct},     {"redis", sandbox_open_redis},
    };

    lua_newtable(L);
    sandbox_open(L, luaopen_base);
    for (const char *const *name = kept; *name; name++) {
        lua_getfield(L, -1, *name);
        lua_setfield(L, -3, *name);
    }
    lua_pop(L, 1);
    sandbox_guard(L, guards);
    luaL_register(L, NULL, own);
    lua_getfield(L, -1, "next");
    lua_pushcclosure(L, pairs, 1);
    lua_setfield(L, -2, "pairs");

    for (size_t index = 0; index < sizeof libraries / sizeof *libraries; index++) {
        libraries[index].open(L);
        sandbox_seal(L);
        lua_setfield(L, -2, libraries[index].name);
    }
    lua_getfield(L, -1, "redis");
    lua_setfield(L, -2, "server");

    // getmetatable("") returns a view of a copy.
    lua_pushliteral(L, "");
    lua_getmetatable(L, -1);
    lua_newtable(L);
    lua_getfield(L, -4, "string");
    lua_setfield(L, -2, "__index");
    sandbox_seal(L);
    lua_setfield(L, -2, "__metatable");
    lua_pop(L, 2);

    lua_newtable(L);
    lua_pushcfunction(L, undefined);
    lua_setfield(L, -2, "__index");
    lua_setmetatable(L, -2);
}
