// What a device holds of a write-ahead log.

import KVBase
import ReplicationCore

@testable import ReplicatedLog

/// Outlives the process. Records are interpreted by the production `GroupReplay`.
final class SimulatedLogFile {
    enum Record {
        case created(GroupID, ReplicaID)
        case removed(GroupID)
        case persist(GroupID, Persist)
        /// A row of the state table that starts a segment. A release is durable only from then on.
        case released(GroupID, LogPosition)
    }

    /// Records that a device which ignores syncs keeps in its cache.
    private static let cachedRecordsMax = 64

    let device: SimulatedDevice
    let segmentBytes: Int
    /// The durable state. Assigning an earlier value rolls the log back.
    var groups: [GroupID: GroupReplay] = [:]
    /// Counts the durable records. It is rolled back together with `groups`.
    var mark = LogMark(log: 1, count: 0)
    private var unsynced: [Record] = []

    init(_ device: SimulatedDevice, segmentBytes: Int = 16 << 10) {
        self.device = device
        self.segmentBytes = segmentBytes
    }

    /// Call as the device's process.
    func open() -> (SimulatedLog, [RecoveredGroup]) {
        flush()
        let recovered = groups.sorted { $0.key < $1.key }.map { group, replay in
            RecoveredGroup(
                group: group, replica: replay.replica, hardState: replay.hardState,
                compacted: replay.compacted, entries: replay.entries)
        }
        return (SimulatedLog(self, recovered), recovered)
    }

    /// A batch that was not synced is either whole or torn, and recovery discards a torn one.
    func crash() {
        if device.error == nil, !device.ignoresSyncs, device.random.chance(1, in: 2) { flush() }
        unsynced = []
    }

    func write(_ batch: [Record]) { unsynced += batch }

    /// Advances the mark even if the log's groups are idle.
    func writeEmptyBatch() { mark.count += 1 }

    func sync() {
        if !device.ignoresSyncs || unsynced.count > Self.cachedRecordsMax { flush() }
    }

    var byteCount: UInt64 {
        UInt64(groups.values.reduce(0) { $1.entries.reduce($0) { $0 + $1.payload.count } })
    }

    /// Replaces the log with a new, empty one.
    func erase() { (groups, mark) = ([:], LogMark(log: mark.log + 1, count: 0)) }

    private func flush() {
        mark.count += UInt64(unsynced.count)
        for record in exchange(&unsynced, with: []) {
            switch record {
            case .created(let group, let replica): groups[group] = GroupReplay(replica: replica)
            case .removed(let group): groups[group] = nil
            case .released(let group, let position): groups[group]?.compact(to: position)
            case .persist(let group, let persist):
                if let hardState = persist.hardState { groups[group]?.hardState = hardState }
                if let position = persist.snapshot { groups[group]?.install(snapshot: position) }
                for entry in persist.entries { groups[group]?.append(entry) }
            }
        }
    }
}
