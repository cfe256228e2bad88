import KVBase

/// A timer that survives a controller failover, because its start is stored in the metadata as wall-clock milliseconds
/// since 1970. The caller must store its `creation` and `deletion`.
struct StoredTimer: Sendable {
    /// The current time on the monotonic clock and on the wall clock.
    struct Reading: Sendable {
        var now: Instant
        /// The wall clock in milliseconds since 1970. It is nil if the time is unknown; a timer started then is
        /// not stored, and does not survive a failover.
        var wallClock: UInt64?
    }

    private let key: Bytes
    /// When this controller started the timer or read it from the metadata.
    private let knownSince: Instant
    private let storedAt: UInt64?
    /// Whether an earlier controller started the timer.
    let isInherited: Bool

    init(_ key: Bytes, startingAt time: Reading) {
        (self.key, knownSince, storedAt, isInherited) = (key, time.now, time.wallClock, false)
    }

    init(_ key: Bytes, storedAt: UInt64, now: Instant) {
        (self.key, knownSince, self.storedAt, isInherited) = (key, now, storedAt, true)
    }

    static func start(in value: Bytes) throws(DatabaseError) -> UInt64 {
        try ByteReader.decode(value) { (reader) throws(DatabaseError) in try reader.readUInt64() }
    }

    var creation: MetadataChange? {
        guard let storedAt else { return nil }
        var writer = ByteWriter()
        writer.write(storedAt)
        return .put(key: key, value: writer.take(), lease: .none)
    }

    var deletion: MetadataChange? { storedAt == nil ? nil : .delete(key: key) }

    /// Returns how long the timer has run, including under earlier controllers. The result is at least the time since
    /// this controller learned of the timer, so a wait ends even if the wall clock is behind.
    func age(at time: Reading) -> Nanoseconds {
        let known = time.now - knownSince
        guard isInherited, let storedAt, let wallClock = time.wallClock else { return known }
        let passed = wallClock - min(wallClock, storedAt)
        return max(known, .milliseconds(min(passed, .max / 1_000_000)))
    }

    /// Returns how long the timer had run before this controller learned of it.
    func inheritedAge(at time: Reading) -> Nanoseconds { age(at: time) - (time.now - knownSince) }
}

extension ClusterView {
    var timerReading: StoredTimer.Reading {
        .init(now: now, wallClock: clock != nil ? wallClock(now) : nil)
    }
}
