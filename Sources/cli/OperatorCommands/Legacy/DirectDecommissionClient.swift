import AdminAPI
import Glibc
import OperatorClient

extension Failure: DecommissionFailure {
    init(failed message: String) { self.init(.failure, message) }

    var isRefusal: Bool { code == .refused }
}

/// Connects a `LegacyDecommission` to the controllers, and shows a progress bar for each operation.
struct DirectDecommissionClient: DecommissionClient {
    typealias Failure = OperatorCommands.Failure

    private static let retryMicroseconds: UInt32 = 300_000

    let cluster: Cluster

    func decommission(_ names: [String]) throws(Failure) {
        var decommission = LegacyDecommission(self)
        do throws(Failure) {
            try decommission.run(names)
        } catch {
            let state =
                decommission.isRolledBack
                ? "no drain was started"
                : "decommissioning is incomplete; run the same command to continue"
            throw Failure(error.code, error.message + "\n" + state)
        }
    }

    func nodes() throws(Failure) -> [LeavingNode] {
        try cluster.call(API.ListNodes()).nodes.map {
            LeavingNode(name: $0.name, weight: Int($0.weight), state: $0.state)
        }
    }

    func setWeight(of name: String, to weight: Int) throws(Failure) {
        try cluster.call(API.SetNodeWeight(node: name, weight: weight))
    }

    func setSpare(_ name: String, to isSpare: Bool) throws(Failure) {
        if isSpare {
            try cluster.call(API.MakeSpare(node: name))
        } else {
            try cluster.call(API.EndSpare(node: name))
        }
    }

    func check(_ names: [String]) throws(Failure) {
        _ = try cluster.callOutlastingElection(API.CheckDecommission(nodes: names))
    }

    func inspect(_ name: String) throws(Failure) -> (operations: [OperationView], replicas: Int) {
        let details = try NodeDetails(name, in: cluster)
        return (details.operations.map(\.body), details.groups.count)
    }

    func startDrain(_ name: String) throws(Failure) -> Result<OperationView?, Failure> {
        do throws(Failure) {
            return .success(try cluster.callOutlastingElection(API.Drain(node: name)).operation)
        } catch {
            guard error.isRefusal else { throw error }
            return .failure(error)
        }
    }

    func follow(drainOf name: String, _ step: () throws(Failure) -> DrainWait?) throws(Failure) {
        while let wait = try step() {
            switch wait.cause {
            case .drain(let drain):
                let end = try OperationWatch(cluster, drain.id).run()
                guard end.step == "done" else {
                    throw Failure(.failure, "operation \(drain.id) \(end.step): \(end.outcome)")
                }
                return
            case .operation(let other):
                Terminal.say("waiting for operation \(other.id), which involves \(name)")
                _ = try OperationWatch(cluster, other.id).run()
            case .retry: usleep(Self.retryMicroseconds)
            }
        }
    }

    func log(_ message: String) { Terminal.say(message) }
    func warn(_ message: String) { Terminal.say(message) }
}
