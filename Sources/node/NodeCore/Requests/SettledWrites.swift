import KVBase
import ShardCore

/// Remembers recent writes, so that a router can ask a new leader for the outcome of the writes that it sent to the
/// former leader. Every replica keeps this in memory as it applies its log.
///
/// A write can be logged in only one term (`RequestNumber.leaderTerm`). Once a later leader has applied an entry of its
/// own, a write that is not in its log will never take effect. If the leader may have forgotten the write, it reports
/// the outcome as unknown.
public struct SettledWrites: Sendable {
    /// The final outcome of a write that a former leader logged and this one applied.
    public struct Outcome: Sendable {
        /// The error, if the write's condition did not hold.
        public var error: DatabaseError?
        public var found: Bool
        public var sequencer: Sequencer
        /// The response of an update or a transaction.
        public var response: Bytes
        /// The record that reads before the write must see; nil if it is not known.
        public var previous: PreviousRecord?

        public init(
            error: DatabaseError?, found: Bool, sequencer: Sequencer, response: Bytes = [],
            previous: PreviousRecord?
        ) {
            self.error = error
            self.found = found
            self.sequencer = sequencer
            self.response = response
            self.previous = previous
        }
    }

    /// The record of a key before a write.
    public struct PreviousRecord: Sendable {
        /// The record's sequencer, or `.zero` if there was no record.
        public var sequencer: Sequencer
        /// The body of the stored record, or for an inline hash the body of a `HashExcerpt` of all fields. It is empty
        /// if there was no record.
        public var value: Bytes
        /// The number of bytes at the start of `value` that precede the value's content.
        public var headByteCount: Int

        public init(sequencer: Sequencer, value: Bytes, headByteCount: Int = 1) {
            self.sequencer = sequencer
            self.value = value
            self.headByteCount = headByteCount
        }
    }

    public enum Fate: Sendable {
        /// The write took no effect and never will, so it may be sent again.
        case never
        case ended(Outcome)
        case unknown
    }

    /// Identifies a write independently of its term.
    private struct Name: Hashable {
        var router: UInt64
        var serial: UInt32
    }

    private struct Outcomes {
        var byName: [Name: Outcome] = [:]
        /// The bytes of their responses and previous values.
        var bytes = 0
    }

    /// The most writes in each of `older` and `recent`: about one second's worth under full load.
    private static let countMax = 32_768
    /// The number of latest writes that are remembered however old they are.
    private static let countKept = 1_024
    /// The most routers that are tracked. Each start of a router counts as a new one.
    private static let routersMax = 4_096
    /// The limit for the total bytes of stored responses and previous values.
    public static let outcomeBytesMax = 32 << 20
    /// How long writes are remembered at least: twice as long as a router waits by default.
    public static let ageInterval = Nanoseconds.seconds(10)

    /// The older of two consecutive lists that together hold the latest writes in log order, without gaps.
    private var older: [Name] = []
    private var recent: [Name] = []
    /// For each router, the serial of its last write that was dropped from `older` and `recent`. All its later writes
    /// are still listed, so a busy router does not cost a quiet one its history. It is never iterated.
    private var lastForgotten: [UInt64: UInt32] = [:]
    /// Whether `older` and `recent` list every write of the routers that have no entry in `lastForgotten`.
    private var isWhole: Bool
    /// The outcomes from before and after `agedAt`.
    private var outcomes = (older: Outcomes(), recent: Outcomes())
    private var agedAt = Instant.origin

    /// Creates an empty history. `isWhole` declares that it lacks no earlier write, and must be true only if the
    /// replica has applied nothing yet.
    public init(isWhole: Bool) { self.isWhole = isWhole }

    /// Records, in log order, a write that took effect or failed its condition. Retryable
    /// rejections are not recorded.
    public mutating func record(_ number: RequestNumber) {
        if recent.count >= Self.countMax { forgetOlder() }
        recent.append(Name(router: number.router, serial: number.serial))
    }

    /// Records the outcome of a write logged by a former leader. It counts as unknown if the
    /// response is too large to retain.
    public mutating func record(_ outcome: Outcome, of number: RequestNumber) {
        var outcome = outcome
        let room =
            Self.outcomeBytesMax - outcomes.older.bytes - outcomes.recent.bytes
            - outcome.response.count
        guard room >= 0 else { return }
        if outcome.previous?.value.count ?? 0 > room { outcome.previous = nil }
        outcomes.recent.bytes += outcome.response.count + (outcome.previous?.value.count ?? 0)
        outcomes.recent.byName[Name(router: number.router, serial: number.serial)] = outcome
    }

    /// Forgets old writes and outcomes, which frees the memory of a burst. Call it every second.
    public mutating func age(at now: Instant) {
        guard now - agedAt >= Self.ageInterval else { return }
        agedAt = now
        outcomes = (outcomes.recent, Outcomes())
        guard older.count + recent.count > 2 * Self.countKept else { return }
        if recent.count >= Self.countKept {
            forgetOlder()
        } else {
            forget(older.dropLast(Self.countKept))
            older = Array(older.suffix(Self.countKept))
        }
    }

    private mutating func forgetOlder() {
        forget(older[...])
        older = recent
        recent = []
    }

    private mutating func forget(_ names: ArraySlice<Name>) {
        if lastForgotten.count > Self.routersMax { (lastForgotten, isWhole) = ([:], false) }
        // A router's writes come in runs, of which only the last one matters.
        for index in names.indices
        where index + 1 == names.endIndex || names[index + 1].router != names[index].router {
            lastForgotten[names[index].router] = names[index].serial
        }
    }

    /// Returns the outcome of each write in the inquiry, in order. Precondition: the replica leads in the term of the
    /// inquiry, and has applied an entry of that term.
    public func fates(of inquiry: WriteInquiry) -> [Fate] {
        let known = Set((older + recent).lazy.filter { $0.router == inquiry.router }.map(\.serial))
        let forgotten = lastForgotten[inquiry.router]
        return inquiry.writes.map { write in
            let name = Name(router: inquiry.router, serial: write.serial)
            if let outcome = outcomes.recent.byName[name] ?? outcomes.older.byName[name] {
                return .ended(outcome)
            }
            let isCovered =
                forgotten == nil && isWhole
                || write.after != 0 && (forgotten == write.after || known.contains(write.after))
            return isCovered && !known.contains(write.serial) ? .never : .unknown
        }
    }
}
