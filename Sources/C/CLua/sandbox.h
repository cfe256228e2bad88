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
#include <string.h>

enum {
    /// A step is one instruction of Lua, or other work of about that duration.
    NANOSECONDS_PER_STEP = 10,
    STEPS_MAX = 6 * 1000 * 1000,
    /// Bytes that are allocated or copied in one step.
    BYTES_PER_STEP = 8,
    /// Visiting one element of a table from C.
    STEPS_PER_ELEMENT = 4,
    /// Printing a number with printf.
    STEPS_PER_FORMAT = 100,
    /// Calling a small function of a library.
    STEPS_PER_CALL = 8,
    HEAP_BYTES_MAX = 64 << 20,
    CPU_NANOSECONDS_MAX = 90 * 1000 * 1000,
    /// Small blocks come in this many sizes.
    SIZE_CLASSES = 32,
};

#define LIMIT_STEPS "script exceeded the instruction limit"
#define LIMIT_MEMORY "script exceeded the memory limit"
#define LIMIT_TIME "script exceeded the CPU time limit"
#define LIMIT_REPLY "script exceeded the reply size limit"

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
    int64_t steps_left;
    uint64_t random;
    /// As chosen by redis.setresp.
    int version;
    int error_line, named_objects;
    bool aborted, stopped_collector;
    uintptr_t stack_base;
    sigjmp_buf exit;
    /// The first limit that was reached.
    const char *volatile exceeded;
    volatile sig_atomic_t shields;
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
/// Gives the run its whole budget of steps.
void sandbox_start_counting(Sandbox *self);
/// Ends the run. Under a shield it returns, and the run ends with the shield.
void sandbox_exceed(Sandbox *self, const char *limit);
void sandbox_shield(Sandbox *self);
void sandbox_unshield(Sandbox *self);
/// The CPU time that the run has left, in nanoseconds. Takes a system call.
int64_t sandbox_time_left(void);
/// Raises a Lua error if the run has used too much of the thread's stack.
void sandbox_check_stack(lua_State *L);

static inline void sandbox_charge(Sandbox *self, int64_t steps) {
    if ((self->steps_left -= steps) < 0) sandbox_exceed(self, LIMIT_STEPS);
}

// heap.c

void *sandbox_allocate(void *self, void *old, size_t old_size, size_t size);
void sandbox_drop_heap(Heap *heap);
/// Charges for the bytes. Under a shield it may fail to append, having recorded a limit.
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
