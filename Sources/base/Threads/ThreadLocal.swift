import Glibc

/// A value that each thread binds for the duration of a call. Instances must live as long as the process.
struct ThreadLocal<Value>: Sendable {
    private var key = pthread_key_t()

    init() {
        let status = pthread_key_create(&key, nil)
        precondition(status == 0, "internal error: pthread_key_create failed")
    }

    /// The value of the calling thread's innermost `bind`, or nil outside of one.
    var current: Value? { pthread_getspecific(key)?.assumingMemoryBound(to: Value.self).pointee }

    func bind<Result, Failure: Error>(_ value: Value, during body: () throws(Failure) -> Result)
        throws(Failure) -> Result
    {
        let outer = pthread_getspecific(key)
        return try withUnsafePointer(to: value) { (value) throws(Failure) in
            pthread_setspecific(key, value)
            defer { pthread_setspecific(key, outer) }
            return try body()
        }
    }
}
