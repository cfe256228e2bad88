// Polls the cluster until a condition holds.

import DeployCore
import Glibc
import KVBase
import Threads

extension HostProgress {
    /// Polls `obstacle` until it returns nil, and displays its text meanwhile. Errors that an election explains count
    /// as obstacles.
    func wait(atMost limit: Nanoseconds, _ obstacle: () throws(DeployError) -> String?)
        throws(DeployError)
    {
        let deadline = Instant.monotonic + limit
        var pauseMilliseconds: Int32 = 250
        while true {
            let reason: String
            do throws(DeployError) {
                guard let found = try obstacle() else { return }
                reason = found
            } catch {
                guard [.unhealthy, .timeout].contains(error.kind) else { throw error }
                reason = error.message
            }
            guard Instant.monotonic < deadline else {
                throw DeployError(.timeout, "timed out: \(reason)")
            }
            update("cluster", reason)
            poll(nil, 0, pauseMilliseconds)
            pauseMilliseconds = min(pauseMilliseconds + 250, 2_000)
        }
    }
}
