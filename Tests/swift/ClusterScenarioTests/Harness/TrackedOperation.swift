// Follows an operation through the metadata log, so that a test can act in a step that lasts a millisecond.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import ShardCore
import Testing

struct TrackedOperation {
    let id: UInt32
    private let cluster: TestCluster

    init(_ request: some APIRequest, in cluster: TestCluster, until step: OperationRecord.Step?)
        throws
    {
        self.cluster = cluster
        let (log, recorder) = (cluster.simulation.metadataInvariants, cluster.simulation.recorder)
        // The first steps can be over before the response arrives with the ID.
        let expected = OperationID((log.operationSteps.map(\.id.rawValue).max() ?? 0) + 1)
        id = expected.rawValue
        cluster.simulation.adminConnection.send(request) { result in
            // The test may crash the controller before it responds.
            guard case .failure(let error) = result, error.code != .unknownOutcome else { return }
            recorder.fail(.service, "\(request) failed: \(error)")
        }
        var searched = log.operationSteps.count
        try cluster.wait("step \(step as Any) of \(request)") {
            guard searched < log.operationSteps.count else { return false }
            defer { searched = log.operationSteps.count }
            return log.operationSteps[searched...].contains {
                ($0.id == expected || $0.parent == expected) && (step == nil || $0.step == step)
            }
        }
    }

    private var history: [OperationRecord] {
        cluster.simulation.metadataInvariants.operationSteps.filter { $0.id.rawValue == id }
    }

    var step: OperationRecord.Step? { history.last?.step }
    var isFinished: Bool { history.last?.isFinished == true }

    /// The target of a replacement.
    func newNode() throws -> String {
        try #require(history.last.flatMap { cluster.simulation.node($0.new.node) }).name
    }

    func view() throws -> OperationView {
        try #require(cluster.admin(API.ShowOperation(operation: id)).operation)
    }

    func copiedBytes() throws -> Int { Int(try view().bytesDone ?? 0) }

    /// Fails unless the copy is still running then.
    func waitForCopy(bytes: Int = 1) throws {
        try cluster.poll("\(bytes) copied bytes", every: .milliseconds(100)) {
            try isFinished || copiedBytes() >= bytes
        }
        try #require(step == .copying)
    }

    func waitForEnd(_ expected: OperationRecord.Step = .done) throws {
        let record = try cluster.simulation.waitForOperation(OperationID(id))
        try #require(record.step == expected, "\(record.outcome)")
    }

    func pause() throws { try cluster.admin(API.PauseOperation(operation: id)) }
    func resume() throws { try cluster.admin(API.ResumeOperation(operation: id)) }

    /// Nodes are paused during the request, so that the step cannot end first.
    func cancel(in expected: OperationRecord.Step) throws {
        try #require(step == expected)
        try cluster.whilePaused(cluster.nodeNames.filter(cluster.isRunning)) {
            try cluster.admin(API.CancelOperation(operation: id))
        }
        #expect(history.last { !$0.isCancelled }?.step == expected)
    }
}
