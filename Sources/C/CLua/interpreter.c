// Runs a script: creates the state, compiles or finds the function, calls it and reports the outcome.
#include "sandbox.h"

#include <stdlib.h>

enum {
    /// A full cache starts again empty.
    CACHED_SCRIPTS_MAX = 1024,
    CACHED_SOURCE_BYTES_MAX = 2 << 20,
    /// A larger state is dropped after the run, so that the next script does not pay for its garbage.
    KEPT_HEAP_BYTES_MAX = 12 << 20,
    KEPT_BUFFER_BYTES_MAX = 64 << 10,
};

Sandbox *clua_create(void) { return calloc(1, sizeof(Sandbox)); }

static void drop_state(Sandbox *self) {
    sandbox_drop_heap(&self->heap);
    self->lua = NULL;
    self->globals = 0;
    self->cached_scripts = self->cached_bytes = 0;
}

void clua_free_memory(Sandbox *self) {
    drop_state(self);
    sandbox_reset_buffer(&self->output, 0);
    sandbox_reset_buffer(&self->scratch, 0);
    sandbox_reset_buffer(&self->input, 0);
}

void clua_destroy(Sandbox *self) {
    clua_free_memory(self);
    free(self);
}

static void set_up(lua_State *L, Sandbox *self) {
    lua_newtable(L);
    self->scripts = luaL_ref(L, LUA_REGISTRYINDEX);
    lua_newtable(L);
    self->object_names = luaL_ref(L, LUA_REGISTRYINDEX);
    sandbox_open_globals(L);
    lua_pushvalue(L, -1);
    sandbox_seal(L);
    lua_pushvalue(L, -1);
    lua_replace(L, LUA_GLOBALSINDEX);
    lua_setfield(L, -2, "_G");
    self->globals = luaL_ref(L, LUA_REGISTRYINDEX);
}

static void push_bytes(lua_State *L, clua_bytes bytes) {
    lua_pushlstring(L, bytes.count ? bytes.start : "", bytes.count);
}

// Pushes the function, or else the compiler's message.
static bool compile(lua_State *L, Sandbox *self) {
    clua_bytes source = self->request->source;
    push_bytes(L, source);
    int key = lua_gettop(L);
    lua_rawgeti(L, LUA_REGISTRYINDEX, self->scripts);
    lua_pushvalue(L, key);
    lua_rawget(L, -2);
    if (lua_isfunction(L, -1)) return true;

    const char *code = lua_tostring(L, key) + self->request->code_offset;
    if (*code == LUA_SIGNATURE[0]) {
        lua_pushliteral(L, "user_script:1: unexpected symbol near 'char(27)'");
        return false;
    }
    // The parser of Lua 5.1 does not anchor the name of the chunk, which a collection would free.
    lua_gc(L, LUA_GCSTOP, 0);
    int status = luaL_loadbuffer(L, code, source.count - self->request->code_offset, "@user_script");
    lua_gc(L, LUA_GCRESTART, 0);
    if (status) return false;

    if (self->cached_scripts == CACHED_SCRIPTS_MAX ||
        self->cached_bytes + source.count > CACHED_SOURCE_BYTES_MAX) {
        lua_newtable(L);
        lua_rawseti(L, LUA_REGISTRYINDEX, self->scripts);
        self->cached_scripts = self->cached_bytes = 0;
    }
    self->cached_scripts++;
    self->cached_bytes += source.count;
    lua_rawgeti(L, LUA_REGISTRYINDEX, self->scripts);
    lua_pushvalue(L, key);
    lua_pushvalue(L, -3);
    lua_rawset(L, -3);
    lua_pop(L, 1);
    return true;
}

static void set_arguments(lua_State *L, const char *name, size_t first, size_t count) {
    Sandbox *self = sandbox_of(L);
    lua_rawgeti(L, LUA_REGISTRYINDEX, self->globals);
    lua_createtable(L, (int)count, 0);
    for (size_t index = 0; index < count; index++) {
        push_bytes(L, self->request->arguments[first + index]);
        lua_rawseti(L, -2, (int)index + 1);
    }
    lua_setfield(L, -2, name);
    lua_pop(L, 1);
}

static int note_error_line(lua_State *L) {
    lua_Debug frame;
    for (int level = 1; level < 10 && lua_getstack(L, level, &frame); level++) {
        lua_getinfo(L, "l", &frame);
        if (frame.currentline <= 0) continue;
        sandbox_of(L)->error_line = frame.currentline;
        break;
    }
    return 1;
}

// The error is on top of the stack.
static void write_failure(lua_State *L, Sandbox *self) {
    if (lua_istable(L, -1)) {
        lua_pushliteral(L, "err");
        lua_rawget(L, -2);
        if (!lua_isstring(L, -1)) lua_pushliteral(L, "ERR unknown error");
    } else {
        lua_pushfstring(L, "ERR %s", lua_isstring(L, -1) ? lua_tostring(L, -1) : "unknown error");
    }
    char name[41] = {0};
    sandbox_sha1_hex(self, self->request->source, name);
    lua_pushfstring(L, "%s script: %s, on @user_script:%d.", lua_tostring(L, -1), name, self->error_line);
    sandbox_write_error(L);
}

static int run_protected(lua_State *L) {
    Sandbox *self = sandbox_of(L);
    const clua_request *request = self->request;
    if (!self->globals) set_up(L, self);
    if (!compile(L, self)) {
        sandbox_append(self, &self->output, lua_tostring(L, -1), lua_objlen(L, -1));
        self->outcome = CLUA_INVALID;
        return 0;
    }
    if (request->compile_only) return 0;
    sandbox_start_hook(self);
    set_arguments(L, "KEYS", 0, request->key_count);
    set_arguments(L, "ARGV", request->key_count, request->argument_count);
    lua_pushcfunction(L, note_error_line);
    lua_insert(L, -2);
    int status = lua_pcall(L, 0, 1, -2);
    if (self->aborted) return 0;
    if (status) {
        write_failure(L, self);
    } else {
        sandbox_write_reply(L);
    }
    return 0;
}

// Returns when the script has ended or a limit has jumped here.
static void run_timed(Sandbox *self) {
    if (sigsetjmp(self->exit, 0) == 0) {
        sandbox_unshield(self);
        if (!self->lua) self->lua = lua_newstate(sandbox_allocate, self);
        if (lua_cpcall(self->lua, run_protected, NULL) != 0) sandbox_exceed(self, CLUA_OUT_OF_MEMORY);
    }
    sandbox_shield(self);
}

clua_outcome clua_run(Sandbox *self, const clua_request *request, const clua_host *host,
                      clua_bytes *output) {
    sandbox_reset_buffer(&self->output, KEPT_BUFFER_BYTES_MAX);
    self->inherited_memory += clua_memory(self);
    clua_allow(self, request->allowance);
    self->request = request;
    self->host = host;
    self->outcome = CLUA_REPLY;
    self->random = request->seed;
    self->version = 2;
    self->error_line = 1;
    self->named_objects = 0;
    self->aborted = false;
    self->stack_base = (uintptr_t)__builtin_frame_address(0);
    self->exceeded = 0;
    self->shields = 1;
    self->is_in_host = false;
    if (!sandbox_start_timer(self)) return CLUA_NO_TIMER;
    run_timed(self);
    sandbox_stop_timer();

    clua_outcome limit = self->exceeded;
    if (limit || self->heap.footprint > KEPT_HEAP_BYTES_MAX) drop_state(self);
    sandbox_reset_buffer(&self->scratch, KEPT_BUFFER_BYTES_MAX);
    sandbox_reset_buffer(&self->input, KEPT_BUFFER_BYTES_MAX);
    *output = (clua_bytes){self->output.start, self->output.count};
    return self->aborted ? CLUA_ABORTED : limit ? limit : self->outcome;
}
