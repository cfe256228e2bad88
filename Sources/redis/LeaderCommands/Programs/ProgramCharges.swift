import KVBase
import ValueCore

/// Computes the extra requests and bytes that a program counts against quotas, beyond those that its router counts.
/// Ordinary commands and short scripts cost nothing extra, with a wide margin, so that quotas which were set for them
/// stay sufficient.
public enum ProgramCharges {
    /// The CPU time that counts as one request against a quota.
    public static let timePerRequest = Nanoseconds.milliseconds(1)
    /// The least evaluation time that is charged to quotas. It is high because on a busy machine a short script may
    /// move to a worker, pay for a new interpreter there, and take several times its usual CPU time.
    public static let chargedTimeMin = Nanoseconds.milliseconds(10)
    /// The multiple of the bytes sent that ordinary commands may write. A sorted set, for example, stores each member
    /// twice.
    private static let copiesMax = 4

    /// Returns the extra requests to charge for an evaluation of `commandCount` commands that took `time`.
    public static func requests(for time: Nanoseconds, commandCount: Int) -> Int {
        guard time >= chargedTimeMin else { return 0 }
        return max(0, Int(time.count / timePerRequest.count) - max(1, commandCount))
    }

    /// Returns the extra bytes to charge: what a program writes beyond the `sentBytes` of its commands, or 0 if it
    /// writes an ordinary amount. That is up to `copiesMax` times `sentBytes`, plus the size of an inline hash for each
    /// command.
    public static func bytes(for output: ProgramRunner.Output, sentBytes: Int) -> Int {
        let written = output.effects.reduce(0) { $0 + $1.chargedBytes }
        let ordinary = copiesMax * sentBytes + output.runs.count * Limits.smallHashBytes
        return written > ordinary ? written - sentBytes : 0
    }

    /// Returns the bytes to charge for replacing the record `old` with `new`, which are negative if a collection
    /// shrinks.
    ///
    /// A string counts whole, unless only its expiry time changes. A collection counts by its growth, because clients
    /// cannot control the size of the pages that are rewritten.
    static func bytes(for new: NewValue?, replacing old: NewValue?) -> Int {
        guard let new, new.kind == .string else {
            let freed = old?.kind == .string ? 0 : old?.content.count ?? 0
            return (new?.content.count ?? 0) - freed
        }
        return new.deadline != old?.deadline && new.content == old?.content ? 0 : new.content.count
    }
}
