// `struct`: packs numbers and strings by a format.
#include "sandbox.h"

#include <ctype.h>

typedef struct {
    lua_State *lua;
    const char *next;
    bool is_big_endian;
    size_t alignment;
    // The current item.
    char code;
    size_t size, padding;
} Format;

typedef union {
    uint64_t bits;
    double wide;
    float narrow;
} Number;

_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "the default order, and the layout of Number");

static Format open_format(lua_State *L) {
    return (Format){.lua = L, .next = luaL_checkstring(L, 1), .alignment = 1};
}

static size_t read_size(Format *format, size_t absent) {
    if (!isdigit((uint8_t)*format->next)) return absent;
    size_t size = 0;
    while (isdigit((uint8_t)*format->next)) {
        size = size * 10 + (*format->next++ - '0');
        if (size > INT32_MAX) luaL_error(format->lua, "integral size overflow");
    }
    return size;
}

// Advances to the next item, which follows `offset` bytes of data. False at the end.
static bool next_item(Format *format, size_t offset) {
    lua_State *L = format->lua;
    for (;;) {
        size_t size;
        switch (format->code = *format->next++) {
        case 0: return false;
        case ' ': continue;
        case '<': case '>': format->is_big_endian = format->code == '>'; continue;
        case '!':
            size = format->alignment = read_size(format, 8);
            if (!size || size & (size - 1)) luaL_error(L, "alignment %d is not a power of 2", (int)size);
            continue;
        case 's': size = 0; break;
        case 'b': case 'B': case 'x': size = 1; break;
        case 'h': case 'H': size = 2; break;
        case 'f': size = 4; break;
        case 'l': case 'L': case 'T': case 'd': size = 8; break;
        case 'c': size = read_size(format, 1); break;
        case 'i': case 'I':
            size = read_size(format, 4);
            if (size < 1 || size > 8) luaL_error(L, "integral size %d is not from 1 to 8", (int)size);
            break;
        default: return luaL_argerror(L, 1, lua_pushfstring(L, "invalid format option '%c'", format->code));
        }
        size_t unit = size < format->alignment ? size : format->alignment;
        format->size = size;
        format->padding = unit && format->code != 'c' ? (unit - offset % unit) % unit : 0;
        return true;
    }
}

// Converts between the format's byte order and the processor's.
static uint64_t reorder(const Format *format, uint64_t bits) {
    return format->is_big_endian ? __builtin_bswap64(bits) >> (64 - 8 * format->size) : bits;
}

static int pack(lua_State *L) {
    static const char zeros[8];
    Sandbox *self = sandbox_of(L);
    Buffer *data = &self->scratch;
    Format format = open_format(L);
    data->count = 0;
    for (int argument = 2; next_item(&format, data->count);) {
        sandbox_append(self, data, zeros, format.padding);
        if (format.code == 'x') {
            sandbox_append(self, data, zeros, 1);
        } else if (format.code == 'c' || format.code == 's') {
            size_t count;
            const char *text = luaL_checklstring(L, argument, &count);
            luaL_argcheck(L, count >= format.size, argument, "string too short");
            sandbox_append(self, data, text, format.size ? format.size : count + (format.code == 's'));
            argument++;
        } else {
            double value = luaL_checknumber(L, argument++);
            Number number = {0};
            if (format.code == 'd') {
                number.wide = value;
            } else if (format.code == 'f') {
                number.narrow = (float)value;
            } else if (value >= -0x1p63 && value < 0x1p64) {
                number.bits = value < 0 ? (uint64_t)(int64_t)value : (uint64_t)value;
            }
            number.bits = reorder(&format, number.bits);
            sandbox_append(self, data, &number, format.size);
        }
    }
    lua_pushlstring(L, data->count ? data->start : "", data->count);
    return 1;
}

static double read_number(const Format *format, const char *bytes) {
    Number number = {0};
    memcpy(&number, bytes, format->size);
    number.bits = reorder(format, number.bits);
    if (format->code == 'd') return number.wide;
    if (format->code == 'f') return number.narrow;
    size_t shift = 64 - 8 * format->size;
    return format->code < 'a' ? (double)number.bits : (double)((int64_t)(number.bits << shift) >> shift);
}

static int unpack(lua_State *L) {
    Format format = open_format(L);
    size_t count;
    const char *data = luaL_checklstring(L, 2, &count);
    lua_Integer position = luaL_optinteger(L, 3, 1);
    luaL_argcheck(L, position >= 1, 3, "offset must be 1 or greater");
    size_t offset = position - 1;
    lua_settop(L, 2);
    while (next_item(&format, offset)) {
        luaL_checkstack(L, 2, "too many results");
        offset += format.padding;
        size_t size = format.size;
        if (format.code == 'c' && size == 0) {
            if (lua_gettop(L) == 2 || !lua_isnumber(L, -1)) luaL_error(L, "format 'c0' needs a previous size");
            size = lua_tointeger(L, -1);
            lua_pop(L, 1);
        }
        luaL_argcheck(L, offset <= count && size <= count - offset, 2, "data string too short");
        if (format.code == 's') {
            size = strlen(data + offset) + 1;
            if (size > count - offset) luaL_error(L, "unfinished string in data");
            lua_pushstring(L, data + offset);
        } else if (format.code == 'c') {
            lua_pushlstring(L, data + offset, size);
        } else if (format.code != 'x') {
            lua_pushnumber(L, read_number(&format, data + offset));
        }
        offset += size;
    }
    lua_pushinteger(L, offset + 1);
    return lua_gettop(L) - 2;
}

static int size(lua_State *L) {
    Format format = open_format(L);
    size_t total = 0;
    while (next_item(&format, total)) {
        luaL_argcheck(L, format.size, 1, "options 's' and 'c0' have no fixed size");
        total += format.padding + format.size;
    }
    lua_pushinteger(L, total);
    return 1;
}

void sandbox_open_struct(lua_State *L) {
    static const luaL_Reg functions[] = {{"pack", pack}, {"unpack", unpack}, {"size", size}, {NULL, NULL}};
    lua_newtable(L);
    luaL_register(L, NULL, functions);
}
