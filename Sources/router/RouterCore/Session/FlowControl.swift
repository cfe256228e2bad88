import KVBase

/// Bounds the commands in flight and the unread replies of one connection. Unread replies normally pause reading. But
/// many libraries send a whole pipeline before they read, and then both sides would wait. Such a client gets a higher
/// limit; if it reaches that limit too and still reads nothing, its commands are refused.
public struct FlowControl {
    /// The bytes of unread replies above which the router stops reading from a client that reads while it sends.
    public static let unreadBytesHigh = 1 << 20
    /// When unread replies fall to this many bytes, the transport must call `ClientSession.transportDidDrain`.
    public static let unreadBytesLow = unreadBytesHigh / 4
    /// The bytes of unread replies above which the connection is closed. It leaves room for the largest HGETALL reply
    /// on top of `replyBytesMax`.
    public static let outputBytesMax = 320 << 20
    /// The bytes of unread replies above which reading pauses, for a client that sends its whole pipeline before it
    /// reads. It does not apply while the client's user exceeds its share of `RouterMemory`.
    static let unreadBytesMax = 128 << 20
    /// How long a paused client must read nothing before the router assumes that it is blocked sending its pipeline,
    /// and gives it the higher limit `unreadBytesMax`.
    static let readerTimeout = Nanoseconds.milliseconds(100)
    /// How long a paused client must read nothing before its commands are refused. It may merely be on a slow network.
    private static let refusalDelay = Nanoseconds.seconds(5)
    /// The number of commands in flight at which reading pauses. `weightMax` likewise limits the estimated bytes of
    /// their requests and replies. Reading resumes at half of each.
    private static let slotsMax = 1_024
    private static let weightMax = 4 << 20
    /// The bytes of finished replies that may wait for earlier ones before reading pauses.
    private static let stashBytesMax = 4 << 20
    /// The limit on the bytes of all buffered replies. A read whose value would exceed it gets an error instead.
    private static let replyBytesMax = 192 << 20

    static let tooManyUnread = DatabaseError(
        .overloaded,
        "too many replies are unread: the limit is \(unreadBytesMax >> 20) MiB per client, or less"
            + " while the router is short of memory; read the replies, or pipeline fewer commands")

    private enum Reader {
        case prompt
        /// The client sends its whole pipeline before it reads.
        case late
        /// The client reads nothing, so its commands are refused until it does.
        case stuck
    }

    private var reader = Reader.prompt
    /// The size of the running command, or of the last one.
    private(set) var commandBytes = 0
    /// The expected size in bytes of one value in a reply: a decaying maximum of recent sizes. It starts high, so that
    /// a new client cannot have a thousand large values in flight.
    private var valueBytes = 64 << 10
    /// The bytes of unread replies right after the last write to the client. Until the next write, this is an upper
    /// bound on the unread bytes.
    private var unreadBound = 0
    private var isWatchingReader = false
    /// The total bytes that the client had read at the last `beginWatch`, and when that total was first seen.
    private var progress = (bytes: -1, at: Instant.origin)

    // MARK: Commands in flight

    mutating func beginCommand(byteCount: Int) { commandBytes = byteCount }

    /// Estimates the total bytes of the running command and its reply, given the number of `values` in the reply.
    func weight(values: Int) -> Int {
        let replyBytes = values * valueBytes
        return commandBytes + replyBytes
    }

    static func isFull(_ replies: ReplyQueue) -> Bool {
        replies.ring.count >= slotsMax || replies.ring.weight > weightMax
            || replies.stashedBytes > stashBytesMax
    }

    static func hasSpace(_ replies: ReplyQueue) -> Bool {
        replies.ring.count <= slotsMax / 2 && replies.ring.weight <= weightMax / 2
            && replies.stashedBytes <= stashBytesMax
    }

    /// Updates the expected value size, and returns whether `byteCount` more bytes fit within `replyBytesMax`, given
    /// the bytes `buffered` in the session and `unread` in the transport. `unread` is evaluated only near the limit.
    mutating func admitValue(of byteCount: Int, buffered: Int, unread: @autoclosure () -> Int)
        -> Bool
    {
        valueBytes = max(byteCount, valueBytes - valueBytes / 8)
        let room = Self.replyBytesMax - buffered - byteCount
        return byteCount == 0 || unreadBound <= room || unread() <= room
    }

    // MARK: Unread replies

    var isRefusing: Bool { reader == .stuck }

    /// Whether enough replies may be unread for `mustPause` to be true. This check avoids asking the transport.
    var mayPause: Bool { unreadBound > Self.unreadBytesHigh }

    mutating func didWrite(unread: Int) { unreadBound = unread }

    /// Returns whether the router must stop reading from a client that has `unread` bytes of unread replies.
    /// `exceedsShare` is whether the client's user exceeds their share of `RouterMemory`.
    func mustPause(unread: Int, exceedsShare: @autoclosure () -> Bool) -> Bool {
        switch reader {
        case .prompt: unread > Self.unreadBytesHigh
        case .late: unread > (exceedsShare() ? Self.unreadBytesHigh : Self.unreadBytesMax)
        case .stuck: false
        }
    }

    /// Starts to observe whether a paused client reads its replies; `writtenBytes` is the total that the network has
    /// accepted so far. Returns false if an observation is already under way. After true, the caller must call
    /// `endWatch` once `readerTimeout` has passed.
    mutating func beginWatch(writtenBytes: Int, now: Instant) -> Bool {
        guard !isWatchingReader else { return false }
        isWatchingReader = true
        if writtenBytes != progress.bytes { progress = (writtenBytes, now) }
        return true
    }

    mutating func endWatch(isPaused: Bool, writtenBytes: Int, now: Instant) {
        invariant(isWatchingReader)
        isWatchingReader = false
        guard isPaused, writtenBytes == progress.bytes else { return }
        if reader == .prompt {
            reader = .late
        } else if now - progress.at >= Self.refusalDelay {
            reader = .stuck
        }
    }

    /// Returns whether the commands of a client that stopped reading must still be refused. The refusal ends once its
    /// `unread` reply bytes have fallen to `unreadBytesHigh`. Precondition: `isRefusing`.
    mutating func keepsRefusing(unread: Int) -> Bool {
        invariant(isRefusing)
        if unread <= Self.unreadBytesHigh { reader = .late }
        return isRefusing
    }
}
