// The space on one file system of a node, now and in the near future. Shares are in thousandths of its size.

import KVBase

/// The disk space that some data takes now, and is expected to take.
struct Footprint: Sendable {
    var bytes = 0
    /// The growth in bytes expected within the *lead time*, which is the time needed to move data away.
    var growth = 0
    /// The growth in bytes expected within the next ten hours. It is too uncertain to start moves, and only ranks them.
    var outlook = 0
    var bytesPerHour = 0
    /// The growth in bytes expected within the lead time, like `growth`, but counting only a rate that has lasted for
    /// minutes.
    var steadyGrowth = 0

    static func + (left: Footprint, right: Footprint) -> Footprint {
        Footprint(
            bytes: left.bytes + right.bytes, growth: left.growth + right.growth,
            outlook: left.outlook + right.outlook,
            bytesPerHour: left.bytesPerHour + right.bytesPerHour,
            steadyGrowth: left.steadyGrowth + right.steadyGrowth)
    }

    func scaled(_ part: Int, of whole: Int = 1_000) -> Footprint {
        Footprint(
            bytes: bytes.scaled(part, of: whole), growth: growth.scaled(part, of: whole),
            outlook: outlook.scaled(part, of: whole),
            bytesPerHour: bytesPerHour.scaled(part, of: whole),
            steadyGrowth: steadyGrowth.scaled(part, of: whole))
    }
}

struct Volume: Sendable {
    /// Data is moved off a volume that is more than this many thousandths full, just below where the health check
    /// reports it.
    static let crowded = 780
    /// Optional moves fill a volume up to this many thousandths of its size. The gap to `crowded` is the hysteresis.
    static let comfortable = 740

    /// The volume's first disk, which identifies it.
    let id: SpaceReport.DiskID
    let total: Int
    let reportedFree: Int
    let isSpare: Bool
    private(set) var disks: [Int] = []
    private(set) var dataBytes = 0
    private(set) var isFull = false
    private(set) var takesReplicas = true
    private(set) var isReceiving = false
    private(set) var leaving: [GroupID] = []
    /// The free bytes that will remain once the running copies to the volume have finished.
    var free: Int
    var groups: [GroupID] = []
    /// The size and growth of the records in the volume's groups. `countedBytes` is the part of that size that was
    /// measured rather than estimated.
    var records = Footprint()
    var countedBytes = 0
    /// The growth of other programs' files on the volume.
    var foreign = Footprint()
    /// The bytes still occupied by records that were moved away or deleted. A compaction will free them, or new records
    /// will reuse them.
    var departed = 0
    /// Whether records were moved away or deleted so recently that their space (`departed`) is still expected to be
    /// freed in time.
    var isReleasing = false
    var staysCrowded = false

    init(_ disk: SpaceReport.Disk) {
        (id, total, isSpare) = (disk.id, disk.totalBytes, disk.isSpare)
        (reportedFree, free) = (disk.freeBytes, disk.freeBytes)
        add(disk)
    }

    mutating func add(_ disk: SpaceReport.Disk) {
        disks.append(disk.id.index)
        dataBytes += disk.dataBytes
        free -= disk.awaitedBytes
        isFull = isFull || disk.isFull
        takesReplicas = takesReplicas && disk.takesReplicas && !disk.isFull
        isReceiving = isReceiving || disk.isReceiving
        leaving += disk.leaving
    }

    // MARK: Amounts

    var node: NodeID { id.node }
    var used: Int { total - free }
    func share(_ bytes: Int) -> Int { bytes.scaled(1_000, of: total) }

    /// Returns the disk space that records take on this volume with the engine's overhead, between
    /// once and twice their size.
    func stored(_ part: Footprint) -> Footprint {
        part.scaled(
            min(2_000, max(1_000, (dataBytes - departed).scaled(1_000, of: records.bytes))))
    }

    /// The combined growth of the database's files and other programs' files on the volume.
    var inflow: Footprint { stored(records) + foreign }

    /// The bytes that can be written before the node refuses writes, which it does when 1 GiB or a sixteenth of the
    /// disk is left, whichever is less. It is never zero, so that it can be a divisor.
    var freeSpace: Int { max(1, free + (isReleasing ? departed : 0) - min(1 << 30, total / 16)) }

    /// The thousandths of the free space that growth will use up within the lead time, which is the time needed to move
    /// data.
    var strain: Int { min(1 << 40, inflow.growth.scaled(1_000, of: freeSpace)) }

    /// The thousandths of the volume that will be in use after the lead time, which is the time needed to move data
    /// away.
    var projected: Int { share(used + inflow.growth) }

    /// Returns the volume as it would be with `data` added. The size of `data` must already include the engine's
    /// overhead.
    func adding(_ data: Footprint) -> Volume {
        var after = self
        after.free -= data.bytes
        after.foreign = foreign + data
        return after
    }

    // MARK: Judgements

    /// Whether the volume has too little space to wait and see whether a burst of writes ends.
    var isNearlyFull: Bool { freeSpace <= min(16 << 30, total / 10) }

    var isCrowded: Bool { share(used - departed) > Self.crowded }

    /// Whether the volume will refuse writes within the time needed to move data away, or will by then have used a
    /// fifth of its free space and be over 90% full, near which operators are paged.
    var isFilling: Bool {
        let strain = strain
        return strain >= 1_000
            || strain >= 200 && share(used + inflow.growth - (isReleasing ? departed : 0)) > 900
    }

    var needsRelief: Bool { !isFull && !groups.isEmpty && (staysCrowded || isFilling) }

    /// Whether this volume has more free space than `other`, by at least 5% of the smaller volume's size. Forecasts are
    /// noisy, so only a present difference justifies an urgent move. Nodes that share a file system show no such
    /// difference.
    func hasClearlyMoreFree(than other: Volume) -> Bool {
        free >= other.free + min(total, other.total) / 20
    }

    /// Whether moving `data` from `source` to this volume is a clear gain, so that the data would not have to move
    /// back. `isUrgent` means that `source` is about to fill.
    func relieves(_ source: Volume, of data: Footprint, isUrgent: Bool) -> Bool {
        let after = adding(data)
        // A copy needs half as much again while it arrives.
        guard free >= data.bytes + data.bytes / 2 else { return false }
        guard isUrgent else {
            let limit = max(Self.comfortable, source.share(source.used - source.departed) - 100)
            return after.projected <= limit && !after.isFilling
        }
        return hasClearlyMoreFree(than: source) && after.strain <= source.strain / 2
            && (source.strain >= 1_000 || !after.isFilling)
    }
}
