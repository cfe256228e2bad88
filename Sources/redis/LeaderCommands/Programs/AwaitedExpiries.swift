import KVBase

/// The expiry times of keys on which consumer groups are blocked. Expiry ends such a wait, but writes nothing that
/// would wake it.
public struct AwaitedExpiries {
    /// How often `takeDue` should be called, which bounds the delay of a wake-up.
    public static let checkInterval = Nanoseconds.milliseconds(200)

    private var times: [HashedBytes: Timestamp] = [:]

    public init() {}

    public var isEmpty: Bool { times.isEmpty }

    /// Records that a wait on these keys may end at `time`. An earlier time is kept, since its clients then wait again.
    public mutating func add(_ keys: [HashedBytes], at time: Timestamp) {
        guard time != .never else { return }
        for key in keys { times[key] = min(time, times[key] ?? .never) }
    }

    /// Forgets the keys that nobody waits for. Removes and returns, in order, those whose time has passed.
    public mutating func takeDue(at now: Timestamp, isAwaited: (HashedBytes) -> Bool)
        -> [HashedBytes]
    {
        times = times.filter { isAwaited($0.key) }
        let due = times.filter { $0.value < now }.keys.sorted {
            compareBytes($0.bytes, $1.bytes) < 0
        }
        for key in due { times[key] = nil }
        return due
    }
}
