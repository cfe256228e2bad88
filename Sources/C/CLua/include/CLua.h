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
    void *context;
    /// Writes 20 bytes.
    void (*sha1)(void *context, clua_bytes input, uint8_t *digest);
    /// Runs a command and passes its reply to `clua_set_reply`. False aborts the script.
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
    bool compile_only;
} clua_request;

typedef enum {
    /// The output is RESP, or empty for `compile_only`.
    CLUA_REPLY,
    /// The output is the compiler's message.
    CLUA_INVALID,
    /// The output names the limit.
    CLUA_EXCEEDED,
    CLUA_ABORTED,
} clua_outcome;

/// Null without memory.
clua_interpreter *clua_create(void);
void clua_destroy(clua_interpreter *self);

/// `output` is valid until the next run. Callbacks must not start a run, of any interpreter.
clua_outcome clua_run(clua_interpreter *self, const clua_request *request, const clua_host *host,
                      clua_bytes *output);

/// For `clua_host.call`. Copies the reply and always returns.
void clua_set_reply(clua_interpreter *self, clua_bytes reply);
