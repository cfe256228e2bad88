// Converts Lua values to commands and replies. No metamethod runs here.
#include "sandbox.h"

#include <float.h>
#include <math.h>
#include <stdlib.h>

/// Deeper tables, and so cycles, become an error element.
enum { DEPTH_MAX = 100 };

/// The digits of a number, which end with the array.
typedef struct {
    char bytes[32];
    size_t count;
} Digits;

static const char *start_of(const Digits *digits) {
    return digits->bytes + sizeof digits->bytes - digits->count;
}

static Digits integer_digits(int64_t value) {
    Digits digits = {.count = 0};
    uint64_t rest = value < 0 ? -(uint64_t)value : (uint64_t)value;
    do {
        digits.bytes[sizeof digits.bytes - ++digits.count] = '0' + rest % 10;
    } while (rest /= 10);
    if (value < 0) digits.bytes[sizeof digits.bytes - ++digits.count] = '-';
    return digits;
}

/// A positive number: the integer in `digits`, which ends in no zero, times ten to the power of `scale`.
typedef struct {
    char digits[DBL_DECIMAL_DIG + 1];
    int count, scale;
} Decimal;

// The fewest digits that read back as `value`, which must be finite and positive.
static Decimal shortest_decimal(double value) {
    char text[32];
    // Unless the value is subnormal, rounding it to DBL_DIG digits only appends zeros to any shorter form.
    int count = value < DBL_MIN ? 1 : DBL_DIG;
    for (;; count++) {
        snprintf(text, sizeof text, "%.*e", count - 1, value);
        if (count == DBL_DECIMAL_DIG || strtod(text, NULL) == value) break;
    }
    Decimal decimal = {.digits = {text[0]}, .count = count};
    memcpy(decimal.digits + 1, text + 2, count - 1);
    while (decimal.digits[decimal.count - 1] == '0') decimal.digits[--decimal.count] = 0;
    decimal.scale = atoi(strchr(text, 'e') + 1) - (decimal.count - 1);
    return decimal;
}

// Chooses between the plain and the scientific notation as Redis 7.2 does. Returns the length, which is below 32.
static int print_decimal(char text[32], const char *sign, Decimal decimal) {
    static const char zeros[] = "0000000";
    const char *digits = decimal.digits;
    int scale = decimal.scale, whole_count = decimal.count + scale, exponent = whole_count - 1;
    if (scale >= 0 && scale <= 7) return snprintf(text, 32, "%s%s%.*s", sign, digits, scale, zeros);
    if (scale < 0 && (scale > -7 || abs(exponent) < 4)) {
        if (whole_count <= 0) return snprintf(text, 32, "%s0.%.*s%s", sign, -whole_count, zeros, digits);
        return snprintf(text, 32, "%s%.*s.%s", sign, whole_count, digits, digits + whole_count);
    }
    return snprintf(text, 32, "%s%c%s%se%+d", sign, digits[0], decimal.count > 1 ? "." : "", digits + 1, exponent);
}

static Digits text_digits(const char *text, size_t count) {
    Digits digits = {.count = count};
    memcpy((char *)start_of(&digits), text, count);
    return digits;
}

// For an argument of a command. Negative zero loses its sign.
static Digits number_digits(double value) {
    if (fabs(value) <= 0x1p62 && value == trunc(value)) return integer_digits((int64_t)value);
    char text[32];
    const char *sign = signbit(value) ? "-" : "";
    int count = isfinite(value) ? print_decimal(text, sign, shortest_decimal(fabs(value)))
                                : snprintf(text, sizeof text, "%s%s", sign, isnan(value) ? "nan" : "inf");
    return text_digits(text, count);
}

// For a reply, where zero has a sign and NaN has none.
static Digits double_digits(double value) {
    if (value == 0 && signbit(value)) return text_digits("-0", 2);
    return number_digits(isnan(value) ? fabs(value) : value);
}

static void put_text(Sandbox *self, const char *text) {
    sandbox_append(self, &self->output, text, strlen(text));
}

static void put_header(Sandbox *self, Buffer *buffer, char type, int64_t value) {
    Digits digits = integer_digits(value);
    digits.bytes[sizeof digits.bytes - ++digits.count] = type;
    sandbox_append(self, buffer, start_of(&digits), digits.count);
    sandbox_append(self, buffer, "\r\n", 2);
}

static void put_bulk(Sandbox *self, Buffer *buffer, const char *bytes, size_t count) {
    put_header(self, buffer, '$', count);
    sandbox_append(self, buffer, bytes, count);
    sandbox_append(self, buffer, "\r\n", 2);
}

// Line breaks in the text would end the reply early, so they become spaces.
static void put_line(Sandbox *self, const char *type, const char *text, size_t count) {
    put_text(self, type);
    sandbox_append(self, &self->output, text, count);
    for (char *end = self->output.start + self->output.count, *byte = end - count; byte < end; byte++) {
        if (*byte == '\r' || *byte == '\n') *byte = ' ';
    }
    put_text(self, "\r\n");
}

void sandbox_write_command(lua_State *L) {
    Sandbox *self = sandbox_of(L);
    self->scratch.count = 0;
    put_header(self, &self->scratch, '*', lua_gettop(L));
    for (int index = 1; index <= lua_gettop(L); index++) {
        if (lua_type(L, index) == LUA_TNUMBER) {
            Digits digits = number_digits(lua_tonumber(L, index));
            put_bulk(self, &self->scratch, start_of(&digits), digits.count);
        } else {
            put_bulk(self, &self->scratch, lua_tostring(L, index), lua_objlen(L, index));
        }
    }
}

// Pushes a field of the table at `table`, but only if it has that type.
static bool push_field(lua_State *L, int table, const char *name, int type) {
    lua_pushstring(L, name);
    lua_rawget(L, table);
    if (lua_type(L, -1) == type) return true;
    lua_pop(L, 1);
    return false;
}

static void write_value(lua_State *L, Sandbox *self, int depth);

static void write_members(lua_State *L, Sandbox *self, bool is_map, int depth) {
    // A collection could remove members of a weak table after they were counted.
    lua_gc(L, LUA_GCSTOP, 0);
    self->stopped_collector = true;
    int64_t count = 0;
    for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1)) count++;
    if (self->request->version == 3) {
        put_header(self, &self->output, is_map ? '%' : '~', count);
    } else {
        put_header(self, &self->output, '*', is_map ? 2 * count : count);
    }
    for (lua_pushnil(L); lua_next(L, -2);) {
        lua_pushvalue(L, -2);
        write_value(L, self, depth + 1);
        if (is_map) {
            write_value(L, self, depth + 1);
        } else {
            lua_pop(L, 1);
        }
    }
}

static bool write_verbatim(lua_State *L, Sandbox *self) {
    int table = lua_gettop(L);
    if (!push_field(L, table, "format", LUA_TSTRING) || !push_field(L, table, "string", LUA_TSTRING)) {
        return false;
    }
    size_t count;
    const char *text = lua_tolstring(L, -1, &count);
    if (self->request->version == 2) {
        put_bulk(self, &self->output, text, count);
        return true;
    }
    char prefix[] = "   :";
    memcpy(prefix, lua_tostring(L, -2), strnlen(lua_tostring(L, -2), 3));
    put_header(self, &self->output, '=', count + 4);
    put_text(self, prefix);
    sandbox_append(self, &self->output, text, count);
    put_text(self, "\r\n");
    return true;
}

static void write_table(lua_State *L, Sandbox *self, int depth) {
    int table = lua_gettop(L);
    bool is_resp3 = self->request->version == 3;
    if (push_field(L, table, "err", LUA_TSTRING)) return sandbox_write_error(L);
    if (push_field(L, table, "ok", LUA_TSTRING)) {
        return put_line(self, "+", lua_tostring(L, -1), strlen(lua_tostring(L, -1)));
    }
    if (push_field(L, table, "double", LUA_TNUMBER)) {
        Digits digits = double_digits(lua_tonumber(L, -1));
        if (is_resp3) return put_line(self, ",", start_of(&digits), digits.count);
        return put_bulk(self, &self->output, start_of(&digits), digits.count);
    }
    if (push_field(L, table, "big_number", LUA_TSTRING)) {
        if (!is_resp3) put_header(self, &self->output, '$', lua_objlen(L, -1));
        return put_line(self, is_resp3 ? "(" : "", lua_tostring(L, -1), lua_objlen(L, -1));
    }
    if (push_field(L, table, "verbatim_string", LUA_TTABLE) && write_verbatim(L, self)) return;
    if (push_field(L, table, "map", LUA_TTABLE)) return write_members(L, self, true, depth);
    if (push_field(L, table, "set", LUA_TTABLE)) return write_members(L, self, false, depth);
    int count = 0;
    for (; lua_rawgeti(L, table, count + 1), !lua_isnil(L, -1); lua_pop(L, 1)) count++;
    put_header(self, &self->output, '*', count);
    for (int index = 1; index <= count; index++) {
        lua_rawgeti(L, table, index);
        write_value(L, self, depth + 1);
    }
}

// Pops the value.
static void write_value(lua_State *L, Sandbox *self, int depth) {
    int below = lua_gettop(L) - 1, type = lua_type(L, -1);
    bool is_resp3 = self->request->version == 3;
    if (type == LUA_TSTRING) {
        put_bulk(self, &self->output, lua_tostring(L, -1), lua_objlen(L, -1));
    } else if (type == LUA_TNUMBER) {
        // Out of range, Redis gives what the conversion instruction of x86-64 does.
        double value = lua_tonumber(L, -1);
        put_header(self, &self->output, ':', fabs(value) < 0x1p63 ? (int64_t)value : INT64_MIN);
    } else if (type == LUA_TTABLE) {
        if (depth < DEPTH_MAX && lua_checkstack(L, 10)) {
            write_table(L, self, depth);
        } else {
            put_text(self, "-ERR reached lua stack limit\r\n");
        }
    } else if (type == LUA_TBOOLEAN && self->version == 3 && is_resp3) {
        put_text(self, lua_toboolean(L, -1) ? "#t\r\n" : "#f\r\n");
    } else if (type == LUA_TBOOLEAN && (self->version == 3 || lua_toboolean(L, -1))) {
        put_header(self, &self->output, ':', lua_toboolean(L, -1));
    } else {
        put_text(self, is_resp3 ? "_\r\n" : "$-1\r\n");
    }
    lua_settop(L, below);
}

void sandbox_write_reply(lua_State *L) {
    Sandbox *self = sandbox_of(L);
    self->stopped_collector = false;
    write_value(L, self, 0);
    if (self->stopped_collector) lua_gc(L, LUA_GCRESTART, 0);
}

void sandbox_write_error(lua_State *L) {
    put_line(sandbox_of(L), "-", lua_tostring(L, -1), strlen(lua_tostring(L, -1)));
    lua_pop(L, 1);
}
