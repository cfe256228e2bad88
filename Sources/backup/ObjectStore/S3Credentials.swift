// Caches S3 keys, and renews them before they expire and when the server rejects them.

import Glibc
import HTTPClient
import KVBase
import Synchronization

final class S3Credentials: Sendable {
    /// How many seconds before their expiry keys are renewed. Short-lived keys are renewed after half their lifetime
    /// instead.
    private static let renewalLead = 300
    /// The minimum interval in seconds between runs of the credential process. Without it, each of thousands of
    /// rejected requests would run the process for new keys.
    private static let runInterval = 5

    /// Keys with the times at which they are renewed and expire, in seconds since 1970.
    private struct Lease {
        var keys: S3Keys
        var renewal = Int.max
        var expiry = Int.max
    }

    private typealias Run = (ended: Int, result: Result<Lease, DatabaseError>)

    private let find: @Sendable () throws(DatabaseError) -> CredentialSource
    private let clock: @Sendable () -> Int
    private let lease = Mutex<Lease?>(nil)
    private let isRenewing = Atomic(false)
    /// The result and end time of the credential process's last run. Its lock is held throughout a renewal, so that
    /// only one runs at a time.
    private let lastRun = Mutex<Run?>(nil)

    /// Calls `find` to locate the credentials, but does not run a credential process yet: an outage of the identity
    /// provider must not keep a daemon from starting. `clock` returns seconds since 1970.
    init(
        clock: @escaping @Sendable () -> Int = { time(nil) },
        find: @escaping @Sendable () throws(DatabaseError) -> CredentialSource
    ) throws(DatabaseError) {
        self.find = find
        self.clock = clock
        if case .keys(let keys) = try find() {
            let first = Lease(keys: try keys.validated())
            lease.withLock { $0 = first }
        }
    }

    convenience init(file: String?) throws(DatabaseError) {
        try self.init(find: { () throws(DatabaseError) in try CredentialSource.find(file) })
    }

    func current(abort: HTTPAbort) throws(DatabaseError) -> S3Keys {
        let (held, now) = (lease.withLock { $0 }, clock())
        guard let held, now < held.expiry else { return try replacing(held?.keys, abort: abort) }
        // The keys are still valid: other threads use them meanwhile, and all do if this fails.
        guard now >= held.renewal, !isRenewing.exchange(true, ordering: .relaxed) else {
            return held.keys
        }
        defer { isRenewing.store(false, ordering: .relaxed) }
        return (try? replacing(held.keys, abort: abort)) ?? held.keys
    }

    /// Returns keys to use instead of `old`, which are expiring or were rejected. Fetches them from the credential
    /// source, unless another thread has already replaced `old`. They may equal `old`.
    func replacing(_ old: S3Keys?, abort: HTTPAbort) throws(DatabaseError) -> S3Keys {
        try lastRun.withLock { (run) throws(DatabaseError) in
            if let held = lease.withLock({ $0 }), held.keys != old { return held.keys }
            let new: Lease
            switch try find() {
            case .keys(let keys): new = Lease(keys: try keys.validated())
            case .process(let process):
                let recent = run.flatMap { abs(clock() - $0.ended) < Self.runInterval ? $0 : nil }
                let latest = recent ?? self.run(process, abort)
                run = latest
                new = try latest.result.get()
            }
            lease.withLock { $0 = new }
            return new.keys
        }
    }

    private func run(_ process: CredentialProcess, _ abort: HTTPAbort) -> Run {
        let result = Result { () throws(DatabaseError) -> Lease in
            let (keys, expiry) = try process.run(abort: abort)
            guard let expiry else { return Lease(keys: keys) }
            let left = expiry - clock()
            guard left > 0 else { throw process.failure("returned expired credentials") }
            return Lease(
                keys: keys, renewal: expiry - min(Self.renewalLead, left / 2), expiry: expiry)
        }
        return (clock(), result)
    }
}
