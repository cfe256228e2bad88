import KVBase
import ValueCore

/// What a program costs quotas, beyond the commands and bytes that its router counts.
public enum ProgramCharges {
    /// The CPU time that one request pays for. Short commands and scripts need far less, so they count once.
    public static let timePerRequest = Nanoseconds.milliseconds(1)

    /// The further requests that an evaluation of `commandCount` commands counts as.
    public static func requests(for time: Nanoseconds, commandCount: Int) -> Int {
        max(0, Int(time.count / timePerRequest.count) - max(1, commandCount))
    }

    /// The bytes that `effects` write beyond the `sentBytes` of the commands.
    public static func bytes(for effects: [ProgramEffect], sentBytes: Int) -> Int {
        max(0, effects.reduce(-sentBytes) { $0 + $1.chargedBytes })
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
