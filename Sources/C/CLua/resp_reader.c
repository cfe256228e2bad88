// Converts the reply of a command to Lua values.
#include "sandbox.h"

#include <stdlib.h>

enum { DEPTH_MAX = 128 };

typedef struct {
    lua_State *lua;
    const char *next, *end;
} Reader;

static void require(Reader *reader, bool condition) {
    if (!condition) luaL_error(reader->lua, "malformed reply of a command");
}

// Starts {name = ...}. `lua_rawset(L, -3)` completes it.
static void open_field(lua_State *L, const char *name) {
    lua_createtable(L, 0, 1);
    lua_pushstring(L, name);
}

static void read_string(Reader *reader, char type, long long count) {
    lua_State *L = reader->lua;
    const char *start = reader->next;
    require(reader, count <= reader->end - start - 2);
    reader->next += count + 2;
    if (type == '$') return lua_pushlstring(L, start, count);
    require(reader, count >= 4);
    open_field(L, "verbatim_string");
    lua_createtable(L, 0, 2);
    lua_pushlstring(L, start, 3);
    lua_setfield(L, -2, "format");
    lua_pushlstring(L, start + 4, count - 4);
    lua_setfield(L, -2, "string");
    lua_rawset(L, -3);
}

static void read_value(Reader *reader, int depth);

static void read_aggregate(Reader *reader, char type, long long count, int depth) {
    lua_State *L = reader->lua;
    require(reader, count <= reader->end - reader->next && depth < DEPTH_MAX);
    if (type == '*') {
        lua_createtable(L, (int)count, 0);
        for (int index = 1; index <= count; index++) {
            read_value(reader, depth + 1);
            lua_rawseti(L, -2, index);
        }
        return;
    }
    open_field(L, type == '%' ? "map" : "set");
    lua_createtable(L, 0, (int)count);
    while (count--) {
        read_value(reader, depth + 1);
        if (type == '%') {
            read_value(reader, depth + 1);
        } else {
            lua_pushboolean(L, true);
        }
        lua_rawset(L, -3);
    }
    lua_rawset(L, -3);
}

static void read_value(Reader *reader, int depth) {
    lua_State *L = reader->lua;
    luaL_checkstack(L, 6, "reply is too deep");
    require(reader, reader->end - reader->next >= 3);
    char type = *reader->next;
    const char *line = reader->next + 1, *end = memchr(line, '\r', reader->end - line - 1);
    // With a first byte that is no space, the conversions of numbers stop within the line.
    require(reader, end && (strchr("+-_", type) || *line > ' '));
    reader->next = end + 2;
    switch (type) {
    case '+':
    case '-':
    case '(':
        open_field(L, type == '+' ? "ok" : type == '-' ? "err" : "big_number");
        lua_pushlstring(L, line, end - line);
        return lua_rawset(L, -3);
    case ',':
        open_field(L, "double");
        lua_pushnumber(L, strtod(line, NULL));
        return lua_rawset(L, -3);
    case ':': return lua_pushnumber(L, (lua_Number)strtoll(line, NULL, 10));
    case '#': return lua_pushboolean(L, *line == 't');
    case '_': return lua_pushnil(L);
    }
    long long count = strtoll(line, NULL, 10);
    if (count < 0) return lua_pushboolean(L, false);
    if (type == '$' || type == '=') return read_string(reader, type, count);
    require(reader, type == '*' || type == '%' || type == '~');
    read_aggregate(reader, type, count, depth);
}

void sandbox_push_reply(lua_State *L) {
    Buffer *input = &sandbox_of(L)->input;
    Reader reader = {L, input->start, input->start + input->count};
    read_value(&reader, 0);
}
