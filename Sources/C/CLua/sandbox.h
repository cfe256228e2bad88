// What the files of the sandbox share.
//
// A limit ends a run by a jump to `clua_run`, past any pcall and possibly from a signal handler. The
// Lua state is then inconsistent, and is dropped with its heap. Code that must not be left halfway
// (malloc, cjson, the host) runs between `sandbox_shield` and `sandbox_unshield`.
#pragma once

#include "CLua.h"

#include <lua5.1/lauxlib.h>
#include <lua5.1/lua.h>
#include <lua5.1/lualib.h>
#include <setjmp.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>

enum {
    /// The period of the CPU timer.
    TICK_NANOSECONDS = 2 * 1000 * 1000,
    /// Added to each allowance, because a tick may count time from before it. It also lets the hook end most runs,
    /// which keeps the state and its compiled scripts.
    GRACE_NANOSECONDS = 2 * TICK_NANOSECONDS,
    /// Small blocks come in this many sizes.
    SIZE_CLASSES = 32,
};

typedef struct Block {
    struct Block *previous, *next;
} Block;

typedef struct {
    /// Everything that came from malloc.
    Block *blocks;
    void *free_lists[SIZE_CLASSES];
    char *unused;
    size_t unused_count;
    /// Bytes that came from malloc.
    size_t footprint;
} Heap;

/// Memory outside the heap, which outlives a dropped state.
typedef struct {
    char *start;
    size_t count, capacity;
} Buffer;

typedef struct clua_interpreter {
    lua_State *lua;
    Heap heap;
    /// References in the registry.
    int globals, scripts, object_names;
    size_t cached_scripts, cached_bytes;
    /// The script's reply; a command or packed data under construction; the last command's reply.
    Buffer output, scratch, input;

    // The rest describes the current run.
    const clua_request *request;
    const clua_host *host;
    clua_outcome outcome;
    /// The allowance, of which the timer's ticks use up the time.
    volatile int64_t time_left;
    int64_t memory_max;
    /// The memory that earlier runs have left.
    int64_t inherited_memory;
    uint64_t random;
    /// As chosen by redis.setresp.
    int version;
    int error_line, named_objects;
    bool aborted, stopped_collector;
    uintptr_t stack_base;
    sigjmp_buf exit;
    /// The outcome for the first limit that was reached, or 0.
    volatile sig_atomic_t exceeded;
    volatile sig_atomic_t shields;
    /// The host measures its own time.
    volatile sig_atomic_t is_in_host;
    atomic_bool is_interrupted;
    /// The text that cjson is parsing, if any.
    char *volatile json;
    volatile size_t json_count;
} Sandbox;

static inline Sandbox *sandbox_of(lua_State *L) {
    void *self;
    lua_getallocf(L, &self);
    return self;
}

// limits.c

/// Starts the CPU timer. False if this thread cannot have one, or is in a run.
bool sandbox_start_timer(Sandbox *self);
void sandbox_stop_timer(void);
/// Starts to call `clua_host.proceed`.
void sandbox_start_hook(Sandbox *self);
/// Ends the run. Under a shield it returns, and the run ends with the shield.
void sandbox_exceed(Sandbox *self, clua_outcome limit);
void sandbox_shield(Sandbox *self);
void sandbox_unshield(Sandbox *self);
/// Ends the run unless it may have `added` more bytes. Under a shield it returns false instead.
bool sandbox_check_memory(Sandbox *self, double added);
/// These enclose a callback that renews the allowance. Unless it `continues`, a Lua error aborts the script.
void sandbox_enter_host(Sandbox *self);
void sandbox_leave_host(lua_State *L, bool continues);
/// Raises a Lua error if the run has used too much of the thread's stack.
void sandbox_check_stack(lua_State *L);

// heap.c

void *sandbox_allocate(void *self, void *old, size_t old_size, size_t size);
void sandbox_drop_heap(Heap *heap);
/// Under a shield it may fail to append, having recorded a limit.
void sandbox_append(Sandbox *self, Buffer *buffer, const void *bytes, size_t count);
/// Empties the buffer, and frees it if it has more than `kept` bytes.
void sandbox_reset_buffer(Buffer *buffer, size_t kept);

// read_only.c

/// Replaces the table on top of the stack with a read-only view of it.
void sandbox_seal(lua_State *L);
/// Raises an error if the value at `index` is such a view.
void sandbox_check_writable(lua_State *L, int index);
/// Replaces a view at `index`, which is positive, with its table. That must not reach the script.
void sandbox_unseal(lua_State *L, int index);

// Each of these pushes the table of a library.
void sandbox_open_globals(lua_State *L);
void sandbox_open_string(lua_State *L);
void sandbox_open_table(lua_State *L);
void sandbox_open_math(lua_State *L);
void sandbox_open_bit(lua_State *L);
void sandbox_open_cjson(lua_State *L);
void sandbox_open_cmsgpack(lua_State *L);
void sandbox_open_struct(lua_State *L);
void sandbox_open_redis(lua_State *L);

// libraries.c

/// Pushes the table that `open` returns.
void sandbox_open(lua_State *L, lua_CFunction open);
/// Replaces functions of the table on top of the stack. Each guard has the original as its upvalue.
void sandbox_guard(lua_State *L, const luaL_Reg *guards);

/// For a guard: continues in the original, which must have no upvalues of its own.
static inline int sandbox_original(lua_State *L) {
    return lua_tocfunction(L, lua_upvalueindex(1))(L);
}

// redis_library.c

/// Writes 40 digits.
void sandbox_sha1_hex(Sandbox *self, clua_bytes input, char *digits);

// resp_reader.c

/// Pushes the value of the reply in `input`.
void sandbox_push_reply(lua_State *L);

// resp_writer.c

/// Encodes all values on the stack, which are strings or numbers, into `scratch`.
void sandbox_write_command(lua_State *L);
/// Pops a value and appends it to `output`.
void sandbox_write_reply(lua_State *L);
/// Pops a string and appends it to `output` as an error.
void sandbox_write_error(lua_State *L);
