// The last commands that took longer than `slow.request`, for SLOWLOG and `kvctl load slow`.

import KVBase

public struct SlowLog {
    public struct Entry: Equatable, Sendable {
        /// A period that an operation spent at one node or, if `node` is empty, waiting for one.
        public struct Stay: Equatable, Sendable {
            public var node: String
            public var took: Nanoseconds
            public var reason: RetryReason?
        }

        /// The entry's number, which starts at 0 and is never reused.
        public var number: UInt64 = 0
        /// When the command ended, in milliseconds since 1970.
        public var endedAt: UInt64
        public var took: Nanoseconds
        public var command: String
        public var operation = OperationClass.other
        public var result = CommandResult.ok
        /// The table; empty for plain keys and for commands without a table.
        public var table = ""
        /// The key, truncated if long; empty for scans. For a command with several keys it is the last key, or the
        /// first if a leader evaluates the command.
        public var key: Bytes = []
        /// The SHA-1 digest of a script in hexadecimal, as in `kvctl load who`. Empty for other commands.
        public var script = ""
        /// The total size of the nodes' responses.
        public var bytes = 0
        public var address: String
        public var clientName: Bytes
        public var user = ""
        /// The time from reading the command to submitting its last operation, and from then to the response. Both are
        /// nil if the router answered by itself.
        public var queued: Nanoseconds?
        public var upstream: Nanoseconds?
        /// The CPU time that nodes spent on the command's scripts, collection commands and scan pages, at most `took`.
        /// Plain reads and writes take microseconds, which count as zero. Nil if the nodes do not measure CPU time.
        public var executed: Nanoseconds?
        /// The node that responded; empty if the router answered by itself.
        public var node = ""
        /// The periods that the command's last slow operation spent at nodes or waiting for a node; empty if no single
        /// operation was slow.
        public var stays: [Stay] = []

        /// `took` minus `executed`: the time spent waiting for other requests, disks, replication and the network.
        public var waited: Nanoseconds? { executed.map { Nanoseconds(took.count - $0.count) } }
    }

    /// The key and script digest to log for a command within a program. Its sender supplies them, since the program's
    /// operation has no key.
    struct Subject {
        var key: Bytes?
        var scriptDigest: Bytes?
    }

    static let entriesMax = 128

    /// The entries, oldest first.
    public private(set) var entries: [Entry] = []
    private var added: UInt64 = 0

    mutating func add(_ entry: Entry) {
        if entries.count == Self.entriesMax { entries.removeFirst() }
        entries.append(entry)
        entries[entries.count - 1].number = added
        added += 1
    }

    mutating func clear() { entries = [] }
}
