// RK045: an operation makes no progress.

import KVBase

public struct StuckOperationCheck: Sendable {
    /// The state of a controller operation, as input to this check. Paused and merely proposed operations are not
    /// passed in.
    public struct Operation: Sendable {
        public enum Activity: Sendable {
            /// The operation is running a step, which may process `unreportedBytes` without showing progress.
            case working(unreportedBytes: UInt64)
            /// The operation may be queued behind others on the same groups, or behind any if it names no group.
            case waiting
        }

        let id: UInt32
        let parent: UInt32
        let groups: [GroupID]
        let activity: Activity
        /// Counters of the operation. Any change of them counts as progress.
        let progress: [UInt64]

        public init(
            id: UInt32, parent: UInt32, groups: [GroupID], activity: Activity, progress: [UInt64]
        ) {
            self.id = id
            self.parent = parent
            self.groups = groups
            self.activity = activity
            self.progress = progress
        }
    }

    /// Finds out whether an operation waits for another: for its child, or for one that works on the same group. It
    /// uses sets, because thousands of operations may be open.
    private struct Blockers {
        private var parents: Set<UInt32> = []
        private var busyGroups: Set<GroupID> = []
        private var isAnyWorking = false

        init(_ operations: [Operation]) {
            for operation in operations {
                parents.insert(operation.parent)
                guard case .working = operation.activity else { continue }
                isAnyWorking = true
                busyGroups.formUnion(operation.groups)
            }
        }

        func block(_ operation: Operation) -> Bool {
            if parents.contains(operation.id) { return true }
            guard case .waiting = operation.activity, isAnyWorking else { return false }
            return operation.groups.isEmpty || operation.groups.contains(where: busyGroups.contains)
        }
    }

    /// The slowest expected rate of a step that reports no progress. It converts the step's `unreportedBytes` into
    /// extra time before the step counts as stuck.
    private static let bytesPerSecondMin: UInt64 = 8 << 20

    /// The counters of each operation, and when they last changed. Its iteration order is never used.
    private var lastProgress: [UInt32: (progress: [UInt64], at: Instant)] = [:]

    public init() {}

    /// Returns the operations that have made no progress for `limit`, plus the time allowed for their
    /// `unreportedBytes`. Operations that wait for another operation are left out, so the result names the cause.
    public mutating func observe(
        _ operations: [Operation], after limit: Nanoseconds, now: Instant
    ) -> [(id: UInt32, idle: Nanoseconds)] {
        let previous = exchange(&lastProgress, with: [:])
        let blockers = Blockers(operations)
        var stuck: [(id: UInt32, idle: Nanoseconds)] = []
        for operation in operations {
            var since = now
            if let last = previous[operation.id], last.progress == operation.progress,
                !blockers.block(operation)
            {
                since = last.at
            }
            lastProgress[operation.id] = (operation.progress, since)
            var allowed = limit
            if case .working(let bytes) = operation.activity {
                allowed = limit + .seconds(min(bytes / Self.bytesPerSecondMin, 86_400))
            }
            if now - since >= allowed { stuck.append((operation.id, now - since)) }
        }
        return stuck
    }
}
