// `cmsgpack`: MessagePack without extension types.
#include "sandbox.h"

#include <math.h>

enum {
    /// As in Redis, deeper tables are packed as nil.
    PACK_DEPTH_MAX = 16,
    UNPACK_DEPTH_MAX = 500,
};

// Appends the tag and the last `width` bytes of the value, most significant first.
static void put(Sandbox *self, uint8_t tag, uint64_t value, int width) {
    uint8_t bytes[9] = {tag};
    for (int index = width; index > 0; index--, value >>= 8) bytes[index] = (uint8_t)value;
    sandbox_append(self, &self->scratch, bytes, 1 + width);
}

static void pack_number(Sandbox *self, double number) {
    if (number == trunc(number) && number >= -0x1p63 && number < 0x1p63) {
        int64_t value = (int64_t)number;
        if (value >= -32 && value < 128) return put(self, (uint8_t)value, 0, 0);
        uint64_t bits = value < 0 ? ~(uint64_t)value << 1 : (uint64_t)value;
        int order = bits >> 32 ? 3 : bits >> 16 ? 2 : bits >> 8 ? 1 : 0;
        return put(self, (value < 0 ? 0xd0 : 0xcc) + order, value, 1 << order);
    }
    union { float number; uint32_t bits; } narrow = {(float)number};
    union { double number; uint64_t bits; } wide = {number};
    if (narrow.number == number) return put(self, 0xca, narrow.bits, 4);
    put(self, 0xcb, wide.bits, 8);
}

// `tag` is that of the form with a 16-bit count, which the one with 32 bits follows.
static void put_count(Sandbox *self, uint8_t tag, size_t count) {
    put(self, count >> 16 ? tag + 1 : tag, count, count >> 16 ? 4 : 2);
}

static void pack_value(lua_State *L, Sandbox *self, int depth);

static void pack_table(lua_State *L, Sandbox *self, int depth) {
    size_t count = 0;
    double highest = 0;
    bool is_array = true;
    for (lua_pushnil(L); lua_next(L, -2); count++) {
        lua_pop(L, 1);
        double key = lua_type(L, -1) == LUA_TNUMBER ? lua_tonumber(L, -1) : 0;
        is_array &= key >= 1 && key == trunc(key);
        highest = fmax(highest, key);
    }
    is_array &= highest == count;
    if (count < 16) {
        put(self, (is_array ? 0x90 : 0x80) | count, 0, 0);
    } else {
        put_count(self, is_array ? 0xdc : 0xde, count);
    }
    if (is_array) {
        for (size_t index = 1; index <= count; index++) {
            lua_rawgeti(L, -1, (int)index);
            pack_value(L, self, depth + 1);
        }
        return;
    }
    for (lua_pushnil(L); lua_next(L, -2);) {
        lua_pushvalue(L, -2);
        pack_value(L, self, depth + 1);
        pack_value(L, self, depth + 1);
    }
}

// Pops the value.
static void pack_value(lua_State *L, Sandbox *self, int depth) {
    int type = lua_type(L, -1);
    if (type == LUA_TSTRING) {
        size_t count = lua_objlen(L, -1);
        if (count < 32) {
            put(self, 0xa0 | count, 0, 0);
        } else if (count < 256) {
            put(self, 0xd9, count, 1);
        } else {
            put_count(self, 0xda, count);
        }
        sandbox_append(self, &self->scratch, lua_tostring(L, -1), count);
    } else if (type == LUA_TNUMBER) {
        pack_number(self, lua_tonumber(L, -1));
    } else if (type == LUA_TTABLE && depth < PACK_DEPTH_MAX) {
        luaL_checkstack(L, 4, "table is too deep");
        pack_table(L, self, depth);
    } else {
        put(self, type == LUA_TBOOLEAN ? 0xc2 + lua_toboolean(L, -1) : 0xc0, 0, 0);
    }
    lua_pop(L, 1);
}

static int pack(lua_State *L) {
    Sandbox *self = sandbox_of(L);
    int count = lua_gettop(L);
    if (count == 0) return luaL_argerror(L, 0, "MessagePack pack needs input.");
    self->scratch.count = 0;
    for (int index = 1; index <= count; index++) {
        lua_pushvalue(L, index);
        pack_value(L, self, 0);
    }
    lua_pushlstring(L, self->scratch.start, self->scratch.count);
    return 1;
}

typedef struct {
    lua_State *lua;
    const uint8_t *next, *end;
} Reader;

static void require_bytes(Reader *reader, uint64_t count) {
    if (count > (uint64_t)(reader->end - reader->next)) luaL_error(reader->lua, "Missing bytes in input.");
}

static uint64_t take(Reader *reader, int width) {
    require_bytes(reader, width);
    uint64_t value = 0;
    while (width--) value = value << 8 | *reader->next++;
    return value;
}

static void unpack_string(Reader *reader, uint64_t count) {
    require_bytes(reader, count);
    lua_pushlstring(reader->lua, (const char *)reader->next, count);
    reader->next += count;
}

static void unpack_value(Reader *reader, int depth);

static void unpack_table(Reader *reader, uint64_t count, bool is_array, int depth) {
    lua_State *L = reader->lua;
    require_bytes(reader, count);
    if (depth == UNPACK_DEPTH_MAX) luaL_error(L, "Input is nested too deeply.");
    lua_newtable(L);
    for (uint64_t index = 1; index <= count; index++) {
        if (is_array) {
            lua_pushinteger(L, index);
        } else {
            unpack_value(reader, depth + 1);
        }
        unpack_value(reader, depth + 1);
        lua_rawset(L, -3);
    }
}

static void unpack_value(Reader *reader, int depth) {
    lua_State *L = reader->lua;
    luaL_checkstack(L, 3, "too many values to unpack");
    int tag = (int)take(reader, 1);
    switch (tag) {
    case 0x00 ... 0x7f:
    case 0xe0 ... 0xff: return lua_pushinteger(L, (int8_t)tag);
    case 0x80 ... 0x9f: return unpack_table(reader, tag & 15, tag >= 0x90, depth);
    case 0xa0 ... 0xbf: return unpack_string(reader, tag & 31);
    case 0xc0: return lua_pushnil(L);
    case 0xc2 ... 0xc3: return lua_pushboolean(L, tag & 1);
    case 0xc4 ... 0xc6: return unpack_string(reader, take(reader, 1 << (tag - 0xc4)));
    case 0xca: {
        union { uint32_t bits; float number; } narrow = {(uint32_t)take(reader, 4)};
        return lua_pushnumber(L, narrow.number);
    }
    case 0xcb: {
        union { uint64_t bits; double number; } wide = {take(reader, 8)};
        return lua_pushnumber(L, wide.number);
    }
    case 0xcc ... 0xcf: return lua_pushnumber(L, (lua_Number)take(reader, 1 << (tag - 0xcc)));
    case 0xd0 ... 0xd3: {
        int width = 1 << (tag - 0xd0), shift = 64 - 8 * width;
        return lua_pushinteger(L, (int64_t)(take(reader, width) << shift) >> shift);
    }
    case 0xd9 ... 0xdb: return unpack_string(reader, take(reader, 1 << (tag - 0xd9)));
    case 0xdc ... 0xdf: return unpack_table(reader, take(reader, tag & 1 ? 4 : 2), tag < 0xde, depth);
    default: luaL_error(L, "Bad data format in input.");
    }
}

// Returns up to `limit` values, after the next offset (-1 at the end) if `reports_offset`.
static int unpack_from(lua_State *L, lua_Integer offset, lua_Integer limit, bool reports_offset) {
    size_t size;
    const uint8_t *start = (const uint8_t *)luaL_checklstring(L, 1, &size);
    if (offset < 0 || limit < 0 || (size_t)offset > size) return luaL_error(L, "Invalid offset or limit.");
    lua_settop(L, 1);
    Reader reader = {L, start + offset, start + size};
    for (; limit > 0 && reader.next < reader.end; limit--) unpack_value(&reader, 0);
    if (reports_offset) {
        lua_pushinteger(L, reader.next == reader.end ? -1 : reader.next - start);
        lua_insert(L, 2);
    }
    return lua_gettop(L) - 1;
}

static int unpack(lua_State *L) { return unpack_from(L, 0, INT32_MAX, false); }

static int unpack_one(lua_State *L) { return unpack_from(L, luaL_optinteger(L, 2, 0), 1, true); }

static int unpack_limit(lua_State *L) {
    return unpack_from(L, luaL_optinteger(L, 3, 0), luaL_checkinteger(L, 2), true);
}

void sandbox_open_cmsgpack(lua_State *L) {
    static const luaL_Reg functions[] = {{"pack", pack}, {"unpack", unpack}, {"unpack_one", unpack_one},
                                         {"unpack_limit", unpack_limit}, {NULL, NULL}};
    lua_newtable(L);
    luaL_register(L, NULL, functions);
}
