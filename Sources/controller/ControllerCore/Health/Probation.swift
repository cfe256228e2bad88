import KVBase

/// Tracks a node's failures to decide on probation. A failure is counted only when the node is
/// back, once it is known whether it restarted and whether others failed too.
public struct Probation: Sendable {
    enum Change: Equatable, Sendable {
        /// Probation was begun or extended, and lasts this long from now.
        case imposed(Nanoseconds)
        case ended
    }

    private enum Pending { case interruption, crash, excused }

    /// Failures within this time of each other are assumed to have the same cause, whether on one node or on several.
    static let coincidence = Nanoseconds.seconds(2)
    /// Failures are forgotten after this long without a failure or a probation.
    private static let memory = Nanoseconds.seconds(600)
    /// Interruptions within this time after a network fault are attributed to it, and not counted. It is long because a
    /// slowly flapping link recovers between interruptions, and is reported as faulty only after each one.
    private static let networkFaultReach = Nanoseconds.seconds(300)
    private static let firstTerm = Nanoseconds.seconds(60)
    private static let termMax = Nanoseconds.seconds(32 * 60)
    /// The score at which probation begins: two crashes or three interruptions.
    private static let scoreForProbation: UInt64 = 6
    /// The score at which the node's replicas are replaced: five crashes or eight interruptions.
    private static let scoreForReplacement: UInt64 = 15

    /// When the probation ends, or nil if the node is not on probation.
    public private(set) var end: Instant?
    /// Whether repair should replace the node's replicas.
    public private(set) var isReplacementDue = false
    /// When the latest failure began, counted or not.
    private(set) var failedAt: Instant?
    private var pending: (kind: Pending, since: Instant)?
    private var crashes: UInt64 = 0
    /// Counts freezes, lost connections and periods of degradation.
    private var interruptions: UInt64 = 0
    /// The number of probations for lossy or flapping links. They add nothing to the score, so they
    /// never lead to a replacement.
    private var networkFaults: UInt64 = 0
    private var networkFaultAt: Instant?
    private var countedAt: Instant?
    private var cleanSince = Instant.origin
    private var term = Nanoseconds.zero

    public var isActive: Bool { end != nil }
    /// Whether the node failed again during or after its first probation.
    public var isRepeated: Bool { term > Self.firstTerm }
    var score: UInt64 { 3 * crashes + 2 * interruptions }
    /// Whether no failure is pending or counted, so that `advance` has nothing to do.
    var isIdle: Bool { pending == nil && score == 0 && networkFaults == 0 }

    /// The counted failures as text, such as `2 crashes and 1 interruption`.
    public var summary: String {
        [
            (crashes, "crash", "crashes"), (interruptions, "interruption", "interruptions"),
            (networkFaults, "network fault", "network faults"),
        ].filter { $0.0 > 0 }.map { "\($0.0) \($0.0 == 1 ? $0.1 : $0.2)" }
            .joined(separator: " and ")
    }

    mutating func recordFailure(now: Instant) {
        failedAt = now
        if pending == nil { pending = (.interruption, now) }
    }

    /// Records that the node returned from its latest failure as a new process.
    mutating func recordRestart() {
        if pending?.kind == .interruption { pending?.kind = .crash }
    }

    /// Keeps the latest failure from counting, because it was planned or shared with other nodes.
    mutating func excuse(now: Instant) { pending = (.excused, now) }

    /// Puts the node on probation for a network fault, or extends its probation. Returns nil if the node was already on
    /// probation. Call this for as long as the node's links are bad, because the probation runs from the last call.
    mutating func recordNetworkFault(now: Instant) -> Change? {
        defer { end = now + term }
        networkFaultAt = now
        guard !isActive else { return nil }
        networkFaults += 1
        lengthenTerm()
        return .imposed(term)
    }

    /// Counts a pending failure, which may start or extend a probation, or ends an expired probation. Returns the
    /// change, if any. Call this with each heartbeat. Probation time does not elapse while the node is degraded.
    /// `peerScore` returns the typical failure score of the node's peers, which the node must clearly exceed to be put
    /// on probation.
    mutating func advance(now: Instant, isDegraded: Bool, peerScore: () -> UInt64) -> Change? {
        if let (kind, since) = pending {
            guard now - since > Self.coincidence else { return nil }
            pending = nil
            return count(kind, since: since, now: now) ? impose(peerScore(), now: now) : nil
        }
        guard let until = end else {
            if now - cleanSince >= Self.memory { self = Probation() }
            return nil
        }
        if isDegraded {
            end = now + term
        } else if now >= until {
            (end, isReplacementDue, cleanSince) = (nil, false, now)
            return .ended
        }
        return nil
    }

    private mutating func count(_ kind: Pending, since: Instant, now: Instant) -> Bool {
        switch kind {
        case .excused: return false
        case .crash: crashes += 1
        case .interruption:
            // A node that returns from a freeze then reports it as a delay of its loop or disk.
            if let countedAt, since - countedAt <= Self.coincidence { return false }
            // Interruptions add up to a replacement, and a bad network is no reason to copy intact replicas.
            if let networkFaultAt, now - networkFaultAt <= Self.networkFaultReach { return false }
            interruptions += 1
        }
        (countedAt, cleanSince) = (now, now)
        return true
    }

    private mutating func impose(_ peerScore: UInt64, now: Instant) -> Change? {
        let excess = score - min(score, 2 * peerScore)
        guard excess >= Self.scoreForProbation else { return nil }
        lengthenTerm()
        end = now + term
        isReplacementDue = excess >= Self.scoreForReplacement
        return .imposed(term)
    }

    private mutating func lengthenTerm() { term = min(max(Self.firstTerm, term * 2), Self.termMax) }
}

extension Probation {
    /// The stored form, which the next controller inherits. It holds no points in time, so it does
    /// not depend on any clock.
    struct Record: Equatable, Sendable {
        fileprivate var crashes: UInt32 = 0
        fileprivate var interruptions: UInt32 = 0
        fileprivate var term = Nanoseconds.zero
        fileprivate var isActive = false
        fileprivate var isReplacementDue = false
        /// The number of probations for network faults. It is encoded only if it is not zero.
        fileprivate var networkFaults: UInt32 = 0

        var isEmpty: Bool { crashes == 0 && interruptions == 0 && networkFaults == 0 }
    }

    var record: Record {
        Record(
            crashes: UInt32(clamping: crashes), interruptions: UInt32(clamping: interruptions),
            term: term, isActive: isActive, isReplacementDue: isReplacementDue,
            networkFaults: UInt32(clamping: networkFaults))
    }

    /// Restores a stored state. An active probation restarts with its full length.
    init(_ record: Record, now: Instant) {
        self.init()
        (crashes, interruptions) = (UInt64(record.crashes), UInt64(record.interruptions))
        networkFaults = UInt64(record.networkFaults)
        term = min(record.term, Self.termMax)
        end = record.isActive ? now + term : nil
        isReplacementDue = record.isReplacementDue
        cleanSince = now
    }
}

extension Probation.Record {
    func encode(into writer: inout ByteWriter) {
        writer.write(crashes)
        writer.write(interruptions)
        writer.write(term.count)
        writer.write(isActive)
        writer.write(isReplacementDue)
        if networkFaults > 0 { writer.write(networkFaults) }
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        crashes = try reader.readUInt32()
        interruptions = try reader.readUInt32()
        term = Nanoseconds(try reader.readUInt64())
        isActive = try reader.readBool()
        isReplacementDue = try reader.readBool()
        networkFaults = reader.isAtEnd ? 0 : try reader.readUInt32()
    }
}
