import DeployCore
import Glibc
import KVBase
import Threads

extension HostProgress {
    /// Calls `obstacle` until it returns nil, and displays the text that it returns meanwhile. `unhealthy` and
    /// `timeout` errors, which an election can cause, are retried too. Throws `timeout` after `limit`.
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
