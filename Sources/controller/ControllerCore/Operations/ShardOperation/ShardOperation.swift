import KVBase

/// A split, move or merge (docs/internals/migration.md). Its `ShardWork` asks for a split, a move and a
/// merge, each optional and in this order. Each phase is a machine of its own, and the stored step says
/// which one runs. `ShardAdmission` starts the operation.
enum ShardOperation {
    static func machine(at step: OperationRecord.Step) -> (any OperationMachine)? {
        switch step {
        case .proposed, .forming: ShardPreparation()
        case .splitting: ShardSplit()
        case .merging: ShardMerge()
        default: ShardMove(at: step)
        }
    }
}

/// The cluster state that the preparation, split and merge phases of a `ShardOperation` read.
protocol ShardOperationCluster: ClusterState, ShardLookup {
    var pendingDeletions: PendingDeletions { get }
    /// Returns what the operation has to wait for before it begins, such as a leader or a concurrency limit.
    func obstacle(to record: OperationRecord, _ work: ShardWork) -> String?
    /// Returns why a planned handover cannot begin now, or nil if it can or the work is not a handover.
    func objection(toHandover work: ShardWork) -> String?
    /// Returns why a handover that has failed may not be repeated as a copy, or nil.
    func objection(toFallbackCopy record: OperationRecord, _ work: ShardWork, now: Instant)
        -> String?
}

extension ClusterRecords: ShardOperationCluster {
    func objection(toHandover work: ShardWork) -> String? {
        work.isHandover ? HandoverPolicy(self, from: work.source).objection(to: work.target) : nil
    }

    /// Returns why a failed handover may not be repeated as a copy, or nil if it may. The handover was admitted because
    /// it copies nothing, so the copy must first pass the checks for a planned copy, such as free space.
    func objection(toFallbackCopy record: OperationRecord, _ work: ShardWork, now: Instant)
        -> String?
    {
        let isOptional = record.rule == .rebalance || record.rule == .coldShards
        if isOptional, !record.isCancelled, let safeguard = rules.repair.pauseReason {
            return "optional copies wait while \(safeguard)"
        }
        return shardTargets.lackOfSpace(
            toCopy: work, record.rule == nil ? .enough : .beyondReserve, now: now
        )
        .map { "there is no room for a copy: \($0)" }
    }

    func obstacle(to record: OperationRecord, _ work: ShardWork) -> String? {
        MoveLimits(cluster: self).obstacle(to: record, work)
    }
}
