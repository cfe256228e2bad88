import KVBase
import QuorumCore
import ShardCore

/// Sends operations on quorum tables, which have no leader, to the owners of their keys.
final class QuorumSender {
    private let router: Router
    private let pipeline: Pipeline
    private let usage: UsageRecorder

    init(_ pipeline: Pipeline, _ usage: UsageRecorder) {
        router = pipeline.router
        (self.pipeline, self.usage) = (pipeline, usage)
    }

    /// Sends an operation to the owners of its key, or responds with an error if it needs a leader.
    func submit(
        _ code: OperationCode, _ expected: Sequencer?, _ route: ClusterMap.Route,
        _ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer, _ destination: Destination
    ) {
        do throws(DatabaseError) {
            guard expected == nil else { throw .needsLeader("a conditional write") }
            let keepsConflicts = keepsConflicts(route)
            switch code {
            case .get, .readRecord: send(.read, route, key, destination)
            case .put where keepsConflicts:
                send(.put(Bytes(value), context: []), route, key, destination)
            case .put: send(.write(Bytes(value)), route, key, destination)
            case .delete where keepsConflicts:
                throw DatabaseError(
                    .refused,
                    "the table keeps conflicting values: delete them with KV.DEL table key"
                        + " CONTEXT context, using the context from KV.GET")
            case .delete: send(.write(nil), route, key, destination)
            default: throw .needsLeader("a conditional write, counter or TTL")
            }
        } catch {
            pipeline.respond(destination, error)
        }
    }

    func send(
        _ goal: QuorumOperation.Goal, _ route: ClusterMap.Route, _ key: UnsafeRawBufferPointer,
        _ destination: Destination
    ) {
        usage.charge(
            route, isWrite: goal != .read, key.count + goal.byteCount, destination, isQuorum: true)
        let error = router.quorum.submit(
            goal, key: key, route: route, for: destination, of: pipeline.connection.user,
            now: router.now, router.core.map,
            into: &router.quorumEffects)
        if let error { pipeline.respond(destination, error) }
    }

    func keepsConflicts(_ route: ClusterMap.Route) -> Bool {
        !route.isRaftGroup && router.core.map.tables[route.table]?.quorum?.conflicts == .keep
    }

    func mayMissWrites(_ route: ClusterMap.Route) -> Bool {
        guard !route.isRaftGroup, let policy = router.core.map.tables[route.table]?.quorum else {
            return false
        }
        return policy.isWeak || policy.isSloppy
    }

}
