// Preloaded under the thread sanitizer, which sees what is compiled with it. Swift's `Mutex` is, but for the library's
// functions that wait for a lock which somebody holds, and hand it to who waits: without this, what was done under the
// lock before seems to race with what follows.

#define _GNU_SOURCE
#include <dlfcn.h>

#define WAIT_FOR_LOCK "$s15Synchronization12_MutexHandleV9_lockSlowyys6UInt32VF"
#define HAND_LOCK_OVER "$s15Synchronization12_MutexHandleV11_unlockSlowyyF"
#define SWIFT __attribute__((swiftcall))
#define SELF __attribute__((swift_context))

// Only programs with the sanitizer have them.
extern void __tsan_acquire(void *address) __attribute__((weak));
extern void __tsan_release(void *address) __attribute__((weak));

SWIFT void wait_for_lock(unsigned thread, SELF void *mutex) __asm__(WAIT_FOR_LOCK);
SWIFT void hand_lock_over(SELF void *mutex) __asm__(HAND_LOCK_OVER);

SWIFT void wait_for_lock(unsigned thread, SELF void *mutex) {
    SWIFT void (*next)(unsigned, SELF void *) = dlsym(RTLD_NEXT, WAIT_FOR_LOCK);
    next(thread, mutex);
    if (__tsan_acquire) __tsan_acquire(mutex);
}

SWIFT void hand_lock_over(SELF void *mutex) {
    SWIFT void (*next)(SELF void *) = dlsym(RTLD_NEXT, HAND_LOCK_OVER);
    if (__tsan_release) __tsan_release(mutex);
    next(mutex);
}
