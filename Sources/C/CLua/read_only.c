// Read-only views of the tables that scripts share. A view is an empty table with a protected
// metatable, so only functions that write without metamethods need a check.
#include "sandbox.h"

/// Its address is the key of the table in a view's metatable. Scripts cannot make such a key.
static char table_key;

static int refuse(lua_State *L) { return luaL_error(L, "Attempt to modify a readonly table"); }

void sandbox_seal(lua_State *L) {
    lua_newtable(L);
    lua_createtable(L, 0, 4);
    lua_pushvalue(L, -3);
    lua_setfield(L, -2, "__index");
    lua_pushcfunction(L, refuse);
    lua_setfield(L, -2, "__newindex");
    lua_pushboolean(L, false);
    lua_setfield(L, -2, "__metatable");
    lua_pushlightuserdata(L, &table_key);
    lua_pushvalue(L, -4);
    lua_rawset(L, -3);
    lua_setmetatable(L, -2);
    lua_remove(L, -2);
}

// Pushes nothing unless the value is a view.
static bool push_table_of_view(lua_State *L, int index) {
    if (!lua_getmetatable(L, index)) return false;
    lua_pushlightuserdata(L, &table_key);
    lua_rawget(L, -2);
    lua_remove(L, -2);
    if (!lua_isnil(L, -1)) return true;
    lua_pop(L, 1);
    return false;
}

void sandbox_check_writable(lua_State *L, int index) {
    if (push_table_of_view(L, index)) refuse(L);
}

void sandbox_unseal(lua_State *L, int index) {
    if (push_table_of_view(L, index)) lua_replace(L, index);
}
