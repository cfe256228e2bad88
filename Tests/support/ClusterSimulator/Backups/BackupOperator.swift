// What an operator does with the data backup of a simulated cluster.

import AdminAPI
import ControllerCore
import FoundationEssentials
import Glibc
import KVBase

public struct BackupOperator {
    private let cluster: SimulatedCluster

    public init(_ cluster: SimulatedCluster) { self.cluster = cluster }

    /// The names of the backup's objects of one kind, such as `c` for changes and `p` for pages.
    public func objects(ofKind kind: String) -> [String] {
        objects.filter { $0.split(separator: "-").dropFirst().first == kind[...] }
    }

    private var objects: [String] {
        ((try? FileManager.default.contentsOfDirectory(atPath: cluster.backupPath)) ?? []).sorted()
    }

    /// What would be left if the cluster were lost now. Returns the path of the copy.
    public func copyBackup(as name: String, without lost: [String] = []) -> String {
        let path = cluster.directory.subdirectory(name)
        for object in objects where !lost.contains(object) {
            precondition(link("\(cluster.backupPath)/\(object)", "\(path)/\(object)") == 0)
        }
        return path
    }

    /// Waits until all earlier writes are in the backup, and every table has a recovery point.
    public func backUp() throws {
        try cluster.waitUntilResolved(timeout: SimulatedCluster.settleTimeout, every: .seconds(1)) {
            let record = try finish(API.BackUpData())
            return record.step == .done ? nil : record.outcome
        }
    }

    public func list() throws -> DataBackupListView { try run(API.ListDataBackup()).result }

    /// Throws the controller's refusal as a `DatabaseError`.
    public func plan(_ table: String, at point: String, as name: String) throws -> UInt64 {
        try run(API.PlanTableRestore(table: table, name: name, at: point)).job
    }

    public func restore(_ table: String, at point: String, as name: String) throws {
        try restore(job: try plan(table, at: point, as: name), table: table)
    }

    /// Restores all tables of another cluster that its backup has, whole or not.
    public func restoreSite(from path: String, skipsGaps: Bool = false) throws -> ClusterRestoreView
    {
        var request = API.PlanClusterRestore()
        (request.from, request.skipGaps) = (path, skipsGaps)
        let (job, plan) = try run(request)
        for table in plan.tables { try restore(job: job, table: table.table) }
        return plan
    }

    private func restore(job: UInt64, table: String) throws {
        let record = try finish(API.RestoreTable(job: job, table: table))
        guard record.step == .done else {
            try cluster.fail(.backup, "the restore of \(table) failed: \(record.outcome)")
        }
    }

    private func finish<Request: APIRequest>(_ request: Request) throws -> OperationRecord
    where Request.Response == StartedView {
        guard let operation = try cluster.admin(request).operation else {
            try cluster.fail(.backup, "\(Request.endpoint.verb) started no operation")
        }
        return try cluster.waitForOperation(OperationID(operation.id))
    }

    private func run<Request: APIRequest, Output>(_ request: Request) throws
        -> (job: UInt64, result: Output) where Request.Response == BackupJobView<Output>
    {
        let job = try cluster.admin(request).job
        var view: BackupJobView<JSONValue>?
        try cluster.waitUntilResolved {
            view = try cluster.admin(API.ShowDataBackupJob(job: job))
            return view?.state == "running" ? "\(Request.endpoint.verb) is still running" : nil
        }
        guard let result = view?.result else { throw DatabaseError(.refused, view?.message ?? "") }
        let json = Data(result.encoded(pretty: false).utf8)
        return (job, try JSONDecoder().decode(Output.self, from: json))
    }
}
