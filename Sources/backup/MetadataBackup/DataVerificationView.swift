// The result of a verification, as both the controller and kvctl report it.

import AdminAPI
import BackupCore
import DataBackup
import KVBase
import ShardCore

extension DataVerificationView {
    public init(_ result: DataVerification, destination: String) {
        self.init(
            destination: destination, objects: result.objects, bytes: result.bytes,
            findings: (result.findings + result.problems).map {
                BackupFindingView(name: $0.name, problem: $0.problem)
            },
            isRestorable: result.problems.isEmpty,
            tables: result.assessment.tables.map {
                TableLine(
                    name: $0.table.name, isComplete: $0.isComplete,
                    latestRestorable: ($0.latestRestorable ?? .zero).lastWholeMillisecond.time
                        / 1_000_000,
                    objects: $0.objects)
            })
    }
}
