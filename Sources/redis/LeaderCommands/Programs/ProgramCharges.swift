import KVBase
import ValueCore

/// What a program costs quotas, beyond the commands and bytes that its router counts. Ordinary commands and short
/// scripts cost nothing more, with a wide margin, so that quotas which were set for them stay sufficient.
public enum ProgramCharges {
    /// The CPU time that one request pays for.
    public static let timePerRequest = Nanoseconds.milliseconds(1)
    /// A shorter evaluation is not charged. On a busy machine, a short script may move to a worker, pay for a new
    /// interpreter there, and take several times its usual CPU time.
    public static let chargedTimeMin = Nanoseconds.milliseconds(10)
    /// How often ordinary commands may store what they are sent, as a sorted set stores each member twice.
    private static let copiesMax = 4

    /// The further requests that an evaluation of `commandCount` commands counts as.
    public static func requests(for time: Nanoseconds, commandCount: Int) -> Int {
        guard time >= chargedTimeMin else { return 0 }
        return max(0, Int(time.count / timePerRequest.count) - max(1, commandCount))
    }

    /// The bytes that a program writes beyond the `sentBytes` of its commands, or 0 if that is an ordinary amount. Each
    /// command may rewrite as much as any write to an inline hash does.
    public static func bytes(for output: ProgramRunner.Output, sentBytes: Int) -> Int {
        let written = output.effects.reduce(0) { $0 + $1.chargedBytes }
        let ordinary = copiesMax * sentBytes + output.runs.count * Limits.smallHashBytes
        return written > ordinary ? written - sentBytes : 0
    }

    /// The bytes that replacing a record counts as, which are negative if a collection shrinks.
    ///
    /// A string counts whole, unless only its expiry time changes. A collection counts by its growth, because clients
    /// have no say in the size of the pages that are rewritten.
    static func bytes(for new: NewValue?, replacing old: NewValue?) -> Int {
        guard let new, new.kind == .string else {
            let freed = old?.kind == .string ? 0 : old?.content.count ?? 0
            return (new?.content.count ?? 0) - freed
        }
        return new.deadline != old?.deadline && new.content == old?.content ? 0 : new.content.count
    }
}
