// The budget of steps, and the CPU timer for work that steps do not measure: pattern matching,
// comparisons of long strings, colliding hash keys and compilation.
#define _GNU_SOURCE
#include "sandbox.h"

#include <pthread.h>
#include <stdatomic.h>
#include <time.h>
#include <unistd.h>

enum {
    /// Time for the hook to end the run, before the signal handler does.
    GRACE_NANOSECONDS = 1000 * 1000,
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

static void record(Sandbox *self, const char *limit) {
    if (self->exceeded) return;
    self->exceeded = limit;
    // A jump out of cjson would leak its buffer. At a zero byte it fails and frees the buffer itself.
    if (self->json) memset(self->json, 0, self->json_count);
}

void sandbox_exceed(Sandbox *self, const char *limit) {
    record(self, limit);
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
    if (!self) return;
    if (self->exceeded && !self->shields) siglongjmp(self->exit, 1);
    record(self, LIMIT_TIME);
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
    static const struct itimerspec limit = {
        .it_value.tv_nsec = CPU_NANOSECONDS_MAX, .it_interval.tv_nsec = GRACE_NANOSECONDS};
    if (running || !(has_timer || create_timer())) return false;
    if (timer_settime(timer, 0, &limit, NULL) != 0) return false;
    running = self;
    return true;
}

void sandbox_stop_timer(void) {
    static const struct itimerspec never;
    running = NULL;
    timer_settime(timer, 0, &never, NULL);
}

int64_t sandbox_time_left(void) {
    struct itimerspec left;
    return timer_gettime(timer, &left) == 0 ? left.it_value.tv_nsec : 0;
}

static void on_instructions(lua_State *L, lua_Debug *event) {
    (void)event;
    Sandbox *self = sandbox_of(L);
    if (self->exceeded) sandbox_exceed(self, self->exceeded);
    sandbox_charge(self, INSTRUCTIONS_PER_HOOK);
}

void sandbox_start_counting(Sandbox *self) {
    self->steps_left = STEPS_MAX;
    lua_sethook(self->lua, on_instructions, LUA_MASKCOUNT, INSTRUCTIONS_PER_HOOK);
}

void sandbox_check_stack(lua_State *L) {
    if (sandbox_of(L)->stack_base - (uintptr_t)__builtin_frame_address(0) > STACK_BYTES_MAX) {
        luaL_error(L, "C stack overflow");
    }
}
