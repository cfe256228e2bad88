// A sandboxed Lua 5.1, imported only by LuaScripts. Lua and the limits leave functions by longjmp, so
// all use of Lua is in C, and the host's callbacks cannot reach it.
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

typedef struct clua_interpreter clua_interpreter;

typedef struct {
    const void *start;
    size_t count;
} clua_bytes;

typedef struct {
    /// The CPU time that is left.
    int64_t nanoseconds;
    /// The limit of `clua_memory`.
    int64_t bytes;
} clua_allowance;

typedef struct {
    void *context;
    /// Writes 20 bytes.
    void (*sha1)(void *context, clua_bytes input, uint8_t *digest);
    /// Called every few microseconds, to renew the allowance with `clua_allow`. False aborts the script.
    bool (*proceed)(void *context);
    /// Runs a command, renews the allowance, and passes the reply to `clua_set_reply`. False aborts the script.
    bool (*call)(void *context, clua_bytes command, int version);
} clua_host;

typedef struct {
    clua_bytes source;
    /// Where the code starts, after a shebang.
    size_t code_offset;
    /// The keys, followed by the other arguments.
    const clua_bytes *arguments;
    size_t key_count, argument_count;
    /// Of RESP, for the script's reply.
    int version;
    uint64_t seed;
    size_t reply_bytes_max;
    clua_allowance allowance;
    bool compile_only;
} clua_request;

typedef enum {
    /// The output is RESP, or empty for `compile_only`.
    CLUA_REPLY,
    /// The output is the compiler's message.
    CLUA_INVALID,
    CLUA_OUT_OF_TIME,
    CLUA_OUT_OF_MEMORY,
    CLUA_REPLY_TOO_LARGE,
    /// The thread cannot have a CPU timer.
    CLUA_NO_TIMER,
    CLUA_ABORTED,
} clua_outcome;

/// Null without memory.
clua_interpreter *clua_create(void);
void clua_destroy(clua_interpreter *self);
/// Frees the state and all buffers. The interpreter stays usable.
void clua_free_memory(clua_interpreter *self);

/// `output` is valid until the next run. Callbacks must not start a run, of any interpreter.
clua_outcome clua_run(clua_interpreter *self, const clua_request *request, const clua_host *host,
                      clua_bytes *output);

/// The bytes by which the current run has increased the interpreter's memory. It may be negative.
int64_t clua_memory(const clua_interpreter *self);
/// For the callbacks of `clua_host`.
void clua_allow(clua_interpreter *self, clua_allowance allowance);
/// Makes this run and later ones end as out of time, within milliseconds. Any thread may call it.
void clua_interrupt(clua_interpreter *self);

/// For `clua_host.call`. Copies the reply and always returns.
void clua_set_reply(clua_interpreter *self, clua_bytes reply);
