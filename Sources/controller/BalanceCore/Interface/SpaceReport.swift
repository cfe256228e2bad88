// What the planner is told about disks and the sizes of groups.

import KVBase

public struct SpaceReport: Sendable {
    public struct DiskID: Hashable, Sendable {
        public var node: NodeID
        public var index: Int

        public init(node: NodeID, index: Int) { (self.node, self.index) = (node, index) }
    }

    /// One data directory.
    public struct Disk: Sendable {
        public var id: DiskID
        /// Identifies the file system, which several disks of a node may share. It is 0 if unknown.
        public var fileSystem: UInt64 = 0
        /// The size of the file system.
        public var totalBytes: Int
        public var freeBytes: Int
        /// The size of the database's own files on the disk, as opposed to other programs' files.
        public var dataBytes: Int
        /// The bytes that running copies have yet to write to the disk.
        public var awaitedBytes = 0
        /// Whether the disk already refuses writes. Repair handles such disks, not balancing.
        public var isFull = false
        public var takesReplicas = true
        public var isSpare = false
        /// Whether a copy to the disk is running, or a repair waits for it.
        public var isReceiving = false
        /// The groups that have a replica or shard being moved off this disk by a running or proposed operation.
        public var leaving: [GroupID] = []

        public init(id: DiskID, totalBytes: Int, freeBytes: Int, dataBytes: Int) {
            self.id = id
            self.totalBytes = totalBytes
            self.freeBytes = freeBytes
            self.dataBytes = dataBytes
        }
    }

    public struct Group: Sendable {
        public var id: GroupID
        public var disks: [DiskID]
        /// The size of the records in the group's own shards.
        public var bytes: Int
        /// Whether `bytes` was measured rather than guessed.
        public var isCounted = true
        public var shardCount = 1
        /// Whether a shard is moving into or out of the group, so that a change of `bytes` is not growth.
        public var isExchanging = false

        public init(id: GroupID, disks: [DiskID], bytes: Int) {
            self.id = id
            self.disks = disks
            self.bytes = bytes
        }
    }

    /// The working disks of live nodes, spares included, in order of nodes.
    public var disks: [Disk]
    public var groups: [Group]
    /// Bytes per second at which replicas are copied; nil if unknown.
    public var copyRate: Int?
    /// How long a disk must be crowded before data is moved off it, unless that is urgent.
    public var sustain: Nanoseconds

    public init(disks: [Disk], groups: [Group], sustain: Nanoseconds) {
        self.disks = disks
        self.groups = groups
        self.sustain = sustain
    }
}
