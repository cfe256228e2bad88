// The allowance of a run. A hook asks the host for it between instructions, and a CPU timer ends the
// work that reaches no hook: pattern matching, comparisons of long strings and compilation.
#define _GNU_SOURCE
#include "sandbox.h"

#include <pthread.h>
#include <time.h>
#include <unistd.h>

enum {
    INSTRUCTIONS_PER_HOOK = 1000,
    /// Checked where C calls back into Lua. Other recursion has its own bounds, and adds at most as much.
    STACK_BYTES_MAX = 256 << 10,
};

#define TIMER_SIGNAL (SIGRTMIN + 5)

static _Thread_local Sandbox *volatile running;
static _Thread_local timer_t timer;
static _Thread_local bool has_timer;
static pthread_key_t timer_owner;
static bool has_handler;

void sandbox_exceed(Sandbox *self, clua_outcome limit) {
    if (!self->exceeded) {
        self->exceeded = limit;
        // A jump out of cjson would leak its buffer. At a zero byte it fails and frees the buffer itself.
        if (self->json) memset(self->json, 0, self->json_count);
    }
    if (!self->shields) siglongjmp(self->exit, 1);
}

void sandbox_shield(Sandbox *self) {
    self->shields++;
    atomic_signal_fence(memory_order_seq_cst);
}

void sandbox_unshield(Sandbox *self) {
    atomic_signal_fence(memory_order_seq_cst);
    if (--self->shields == 0 && self->exceeded) siglongjmp(self->exit, 1);
}

// Unshielded code is Lua, this target, and functions of libc that neither lock nor allocate.
static void on_timer(int number) {
    (void)number;
    Sandbox *self = running;
    if (!self || self->is_in_host) return;
    self->time_left -= TICK_NANOSECONDS * (1 + (int64_t)timer_getoverrun(timer));
    if (self->time_left < 0 || atomic_load(&self->is_interrupted)) sandbox_exceed(self, CLUA_OUT_OF_TIME);
}

static void delete_timer(void *pointer) { timer_delete(*(timer_t *)pointer); }

static void install_handler(void) {
    // With SA_NODEFER a jump has no signal mask to restore, which saves each run a system call.
    struct sigaction action = {.sa_handler = on_timer, .sa_flags = SA_RESTART | SA_NODEFER};
    has_handler = pthread_key_create(&timer_owner, delete_timer) == 0 &&
                  sigaction(TIMER_SIGNAL, &action, NULL) == 0;
}

static bool create_timer(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, install_handler);
    struct sigevent event = {.sigev_notify = SIGEV_THREAD_ID, .sigev_signo = TIMER_SIGNAL};
    event._sigev_un._tid = gettid();
    if (!has_handler || timer_create(CLOCK_THREAD_CPUTIME_ID, &event, &timer) != 0) return false;
    pthread_setspecific(timer_owner, &timer);
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, TIMER_SIGNAL);
    pthread_sigmask(SIG_UNBLOCK, &signals, NULL);
    return has_timer = true;
}

bool sandbox_start_timer(Sandbox *self) {
    static const struct itimerspec ticks = {
        .it_value.tv_nsec = TICK_NANOSECONDS, .it_interval.tv_nsec = TICK_NANOSECONDS};
    if (running || !(has_timer || create_timer())) return false;
    if (timer_settime(timer, 0, &ticks, NULL) != 0) return false;
    running = self;
    return true;
}

void sandbox_stop_timer(void) {
    static const struct itimerspec never;
    running = NULL;
    timer_settime(timer, 0, &never, NULL);
}

void clua_allow(Sandbox *self, clua_allowance allowance) {
    self->time_left = allowance.nanoseconds + GRACE_NANOSECONDS;
    self->memory_max = allowance.bytes;
}

void clua_interrupt(Sandbox *self) { atomic_store(&self->is_interrupted, true); }

int64_t clua_memory(const Sandbox *self) {
    size_t buffers = self->output.capacity + self->scratch.capacity + self->input.capacity;
    return (int64_t)(self->heap.footprint + buffers) - self->inherited_memory;
}

bool sandbox_check_memory(Sandbox *self, double added) {
    if (added <= self->memory_max - clua_memory(self)) return true;
    sandbox_exceed(self, CLUA_OUT_OF_MEMORY);
    return false;
}

void sandbox_enter_host(Sandbox *self) {
    sandbox_shield(self);
    self->is_in_host = true;
}

void sandbox_leave_host(lua_State *L, bool continues) {
    Sandbox *self = sandbox_of(L);
    self->aborted |= !continues;
    self->is_in_host = false;
    sandbox_unshield(self);
    if (!self->aborted) return;
    lua_pushliteral(L, "aborted");
    lua_error(L);
}

static void on_instructions(lua_State *L, lua_Debug *event) {
    (void)event;
    Sandbox *self = sandbox_of(L);
    sandbox_enter_host(self);
    sandbox_leave_host(L, self->host->proceed(self->host->context));
}

void sandbox_start_hook(Sandbox *self) {
    lua_sethook(self->lua, on_instructions, LUA_MASKCOUNT, INSTRUCTIONS_PER_HOOK);
}

void sandbox_check_stack(lua_State *L) {
    if (sandbox_of(L)->stack_base - (uintptr_t)__builtin_frame_address(0) > STACK_BYTES_MAX) {
        luaL_error(L, "C stack overflow");
    }
}
