// A lock with a condition variable, on which latches, signals and blocking queues are built.

import Glibc
import KVBase

/// A mutex and its condition variable. The state that it guards belongs to the monitor's owner.
///
/// `@unchecked`: POSIX allows both from any thread.
public final class Monitor: @unchecked Sendable {
    private let mutex: UnsafeMutablePointer<pthread_mutex_t> = .allocate(capacity: 1)
    private let condition: UnsafeMutablePointer<pthread_cond_t> = .allocate(capacity: 1)

    public init() {
        pthread_mutex_init(mutex, nil)
        var attributes = pthread_condattr_t()
        pthread_condattr_init(&attributes)
        pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC)
        pthread_cond_init(condition, &attributes)
        pthread_condattr_destroy(&attributes)
    }

    deinit {
        pthread_cond_destroy(condition)
        pthread_mutex_destroy(mutex)
        condition.deallocate()
        mutex.deallocate()
    }

    /// Runs `body` under the lock, which is not reentrant.
    @inlinable
    public func locked<Value, Failure: Error>(
        _ body: () throws(Failure) -> Value
    ) throws(Failure) -> Value {
        lock()
        defer { unlock() }
        return try body()
    }

    /// Releases the lock until woken, possibly spuriously, so callers must recheck their condition.
    /// The caller must hold the lock.
    public func wait() { pthread_cond_wait(condition, mutex) }

    /// Releases the lock until woken, like `wait()`, but at most until the monotonic clock reaches `end`. Returns false
    /// on a timeout.
    func wait(until end: Instant) -> Bool {
        var time = timespec()
        time.tv_sec = Int(end.nanoseconds / 1_000_000_000)
        time.tv_nsec = Int(end.nanoseconds % 1_000_000_000)
        return pthread_cond_timedwait(condition, mutex, &time) != ETIMEDOUT
    }

    public func wakeOne() { pthread_cond_signal(condition) }

    public func wakeAll() { pthread_cond_broadcast(condition) }

    @usableFromInline func lock() { pthread_mutex_lock(mutex) }
    @usableFromInline func unlock() { pthread_mutex_unlock(mutex) }
}
