// Bounds the commands in flight and the unread replies of one connection.

import KVBase

/// Unread replies normally pause reading. But many libraries send a whole pipeline before they read, and then both
/// sides would wait. Such a client gets a higher limit, and errors if it stays stuck there.
public struct FlowControl {
    /// Unread replies above which reading pauses, for a client that reads while it sends.
    public static let unreadBytesHigh = 1 << 20
    /// Unread replies at which the transport must call `ClientSession.transportDidDrain`.
    public static let unreadBytesLow = unreadBytesHigh / 4
    /// Unread replies above which the transport must close. The largest HGETALL fits between `replyBytesMax` and this.
    public static let outputBytesMax = 320 << 20
    /// Replaces `unreadBytesHigh` for a client that reads late, while all clients are within the total.
    static let unreadBytesMax = 128 << 20
    static let totalUnreadBytesMax = 512 << 20
    /// A paused client that reads nothing for this long is taken to be blocked in sending.
    static let readerTimeout = Nanoseconds.milliseconds(100)
    /// At the higher limit a client may merely be on a slow network, so errors start only after this long.
    private static let refusalDelay = Nanoseconds.seconds(5)
    /// Commands in flight, and the estimated bytes of their requests and replies. Reading resumes at half of each.
    private static let slotsMax = 1_024
    private static let weightMax = 4 << 20
    /// Replies that wait for earlier ones.
    private static let stashBytesMax = 4 << 20
    /// All buffered replies. Above this, values from nodes are dropped.
    private static let replyBytesMax = 192 << 20

    static let tooManyUnread = DatabaseError(
        .overloaded,
        "too many replies are unread: the limits are \(unreadBytesMax >> 20) MiB"
            + " per client and \(totalUnreadBytesMax >> 20) MiB for all clients; read"
            + " the replies, or pipeline fewer commands")

    private enum Reader {
        case prompt
        /// The client sends its whole pipeline before it reads.
        case late
        /// The client reads nothing, so its commands are refused until it does.
        case stuck
    }

    private var reader = Reader.prompt
    /// The size of the running command.
    private var commandBytes = 0
    /// The expected size of a value: a decaying maximum. It starts high, so that a new client cannot have a thousand
    /// large values in flight.
    private var valueBytes = 64 << 10
    /// Unread replies after the last write, and so an upper bound until the next.
    private var unreadBound = 0
    private var isWatchingReader = false
    /// How much the client had read when it was last watched, and when that amount was first seen.
    private var progress = (bytes: -1, at: Instant.origin)

    // MARK: Commands in flight

    mutating func beginCommand(byteCount: Int) { commandBytes = byteCount }

    /// Estimates the bytes of the running command and its reply, if that has this many values.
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

    /// Records a value from a node, and returns whether it fits. `unread` is evaluated only near the limit.
    mutating func admitValue(of byteCount: Int, buffered: Int, unread: @autoclosure () -> Int)
        -> Bool
    {
        valueBytes = max(byteCount, valueBytes - valueBytes / 8)
        let room = Self.replyBytesMax - buffered - byteCount
        return byteCount == 0 || unreadBound <= room || unread() <= room
    }

    // MARK: Unread replies

    var isRefusing: Bool { reader == .stuck }

    /// False if `mustPause` is false without asking the transport.
    var mayPause: Bool { unreadBound > Self.unreadBytesHigh }

    mutating func didWrite(unread: Int) { unreadBound = unread }

    /// Whether reading must pause. `isRouterFull` means that all clients together exceed `totalUnreadBytesMax`.
    func mustPause(unread: Int, isRouterFull: Bool) -> Bool {
        switch reader {
        case .prompt: unread > Self.unreadBytesHigh
        case .late: unread > (isRouterFull ? Self.unreadBytesHigh : Self.unreadBytesMax)
        case .stuck: false
        }
    }

    /// Returns true if the caller must call `endWatch` after `readerTimeout`.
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

    /// Stops refusing commands if the client has caught up.
    mutating func keepsRefusing(unread: Int) -> Bool {
        invariant(isRefusing)
        if unread <= Self.unreadBytesHigh { reader = .late }
        return isRefusing
    }
}
