import KVBase

/// The expiry times of the streams on which XREADGROUP clients are blocked. The expiry of a stream ends such a wait,
/// but causes no write that would wake the client.
public struct AwaitedExpiries {
    /// How often `takeDue` should be called, which bounds the delay of a wake-up.
    public static let checkInterval = Nanoseconds.milliseconds(200)

    private var times: [HashedBytes: Timestamp] = [:]

    public init() {}

    public var isEmpty: Bool { times.isEmpty }

    /// Records that a wait on these keys may end at `time`. If a key already has an earlier time, that one is kept,
    /// since clients that wake too early simply wait again.
    public mutating func add(_ keys: [HashedBytes], at time: Timestamp) {
        guard time != .never else { return }
        for key in keys { times[key] = min(time, times[key] ?? .never) }
    }

    /// Removes and returns the keys whose expiry time has passed, in key order. Also forgets the keys for which
    /// `isAwaited` is false.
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
