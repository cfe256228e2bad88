// One data directory of a simulated node: a log and two engines on a device.

import BTreeEngine
import KVBase
import LSMEngine
import NodeCore
import ReplicatedLog
import ReplicationCore
import ShardCore
import SimulatedHosts
import StorageAPI

@testable import NodeRuntime

/// Outlives the process. `@unchecked`: a simulation has one thread.
public final class SimulatedDisk: @unchecked Sendable {
    private static let faultInterval = Nanoseconds.milliseconds(100)

    public let device: SimulatedDevice
    public let path: String
    public var capacity: UInt64 = 1 << 40
    /// Space that other programs use. It affects the reported space only; `device.isFull` blocks writes.
    public var foreignBytes: UInt64 = 0

    /// A crash may keep any prefix of an engine's batches. A node with a data backup relies on more than that: its
    /// engines write only what a checkpoint was asked to.
    var keepsUnrequestedBatches = true

    let logFile: SimulatedLogFile
    private let index: Int
    private let usesRealEngines: Bool
    private let lsm: SimulatedStore
    private let btree: SimulatedStore
    private var opened: (log: SimulatedLog, lsm: any StorageEngine, btree: any StorageEngine)?
    private var reserves: (first: UInt64, forDrops: UInt64) = (0, 0)

    init(index: Int, path: String, process: SimulatedProcess, smallLimits: Bool, realEngines: Bool)
    {
        self.index = index
        self.path = path
        usesRealEngines = realEngines
        device = SimulatedDevice(process: process)
        logFile = SimulatedLogFile(device, segmentBytes: smallLimits ? 2 << 10 : 64 << 10)
        // The logs of one node must differ, also after some were erased.
        logFile.mark.log += UInt64(index) << 32
        lsm = SimulatedStore(.lsm, on: device, smallLimits: smallLimits)
        btree = SimulatedStore(.btree, on: device, smallLimits: smallLimits)
        DirectoryImage(emptyAt: path).restore()
    }

    // MARK: The process

    func open(_ request: DiskStorage.Request) throws(DatabaseError) -> DiskStorage {
        let (lsm, btree) = (try openEngine(.lsm, request), try openEngine(.btree, request))
        let (log, recovered) = logFile.open()
        opened = (log, lsm, btree)
        delayWorkers()
        return DiskStorage(volume: self, lsm: lsm, btree: btree, log: log, recovered: recovered)
    }

    /// Decides what survives. Nothing that the dead process does afterwards reaches the log.
    func crash() {
        guard let opened = opened.take() else { return }
        opened.log.abandon()
        logFile.crash()
        guard !usesRealEngines, keepsUnrequestedBatches else { return }
        lsm.crash(opened.lsm)
        btree.crash(opened.btree)
    }

    func didClose() { opened = nil }

    private func openEngine(
        _ kind: EngineKind, _ request: DiskStorage.Request
    ) throws(DatabaseError) -> any StorageEngine {
        let directory = directory(of: kind)
        try DurableFile.createDirectory(directory)
        guard usesRealEngines else { return store(kind).openEngine(readers: request.readers) }
        if kind == .lsm { return try LSMEngine(path: directory, readers: request.readers) }
        var options = BTreeOptions()
        // The nodes of all simulations share one address space.
        options.mapBytes = 1 << 30
        return try BTreeEngine(path: directory, options: options, readers: request.readers)
    }

    /// Jobs cannot block, so the disk's threads are stalled for as long as their writes would take.
    private func delayWorkers() {
        let interval = device.isSlow ? device.drawLatency() : Self.faultInterval
        if device.isBlocked {
            let threads = device.isFull ? "disk\(index)-worker" : "disk\(index)-"
            device.process.stallWorkers(prefix: threads, for: interval + Self.faultInterval)
        } else if device.isSlow {
            device.process.stallWorkers(prefix: "disk\(index)-", for: interval - Self.faultInterval)
        }
        device.process.schedule(after: interval) { [weak self] in self?.delayWorkers() }
    }

    private func store(_ kind: EngineKind) -> SimulatedStore { kind == .lsm ? lsm : btree }
    private func directory(of kind: EngineKind) -> String {
        path + (kind == .lsm ? "/lsm" : "/btree")
    }

    // MARK: Faults

    /// Of a lookup that misses the caches of a simulated engine.
    public var readLatency: Nanoseconds {
        get { lsm.readLatency }
        set { (lsm.readLatency, btree.readLatency) = (newValue, newValue) }
    }

    /// Reads of the simulated engines fail their checksums.
    public var isCorrupt: Bool {
        get { lsm.isCorrupt }
        set { (lsm.isCorrupt, btree.isCorrupt) = (newValue, newValue) }
    }

    /// Copies what is durable of one engine. The result restores it, while the node is down.
    func copyEngine(_ kind: EngineKind) -> () -> Void {
        let (store, files) = (store(kind), DirectoryImage(of: directory(of: kind)))
        return { [records = store.records] in
            store.records = records
            files.restore()
        }
    }

    /// The same for the whole disk. The result writes the copy to this disk or another one.
    func copy() -> (SimulatedDisk) -> Void {
        let (contents, files) = (
            (logFile.groups, logFile.mark, lsm.records, btree.records), DirectoryImage(of: path)
        )
        return { disk in
            (disk.logFile.groups, disk.logFile.mark, disk.lsm.records, disk.btree.records) =
                contents
            files.restore(at: disk.path)
        }
    }

    /// Replaces the disk with an empty, healthy one, while the node is down.
    public func wipe() {
        precondition(opened == nil, "the node is running")
        logFile.crash()
        logFile.erase()
        (lsm.records, btree.records) = (SortedMap(), SortedMap())
        (isCorrupt, device.isBroken, reserves) = (false, false, (0, 0))
        DirectoryImage(emptyAt: path).restore()
    }
}

extension SimulatedDisk: Volume {
    public var space: (totalBytes: UInt64, freeBytes: UInt64)? {
        let engines =
            opened.map { $0.lsm.statistics.diskBytes + $0.btree.statistics.diskBytes } ?? 0
        let used = foreignBytes + reserves.first + reserves.forDrops + logFile.byteCount + engines
        return (capacity, device.isFull ? 0 : capacity - min(capacity, used))
    }

    public var fileSystem: UInt64? { UInt64(index + 1) }

    public func createReserves(forFileSystemOf total: UInt64) {
        reserves = (DiskSpace.reserveBytes(of: total), DiskSpace.dropReserveBytes(of: total))
    }

    public func removeFirstReserve() { reserves.first = 0 }
    public func removeReserves() { reserves = (0, 0) }
}
