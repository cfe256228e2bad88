import Glibc

/// A counting semaphore: each signal ends one wait.
///
/// `@unchecked`: POSIX allows it from any thread.
public final class Semaphore: @unchecked Sendable {
    private let storage: UnsafeMutablePointer<sem_t> = .allocate(capacity: 1)

    /// Starts with a count of zero.
    public init() { sem_init(storage, 0, 0) }

    deinit {
        sem_destroy(storage)
        storage.deallocate()
    }

    /// Increments the count, which lets one current or future `wait` return.
    public func signal() { sem_post(storage) }

    /// Blocks until the count is positive, and then decrements it.
    public func wait() {
        while sem_wait(storage) != 0, errno == EINTR {}
    }
}
