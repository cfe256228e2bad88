// How far the data backup must reach before the last flush or drop of a table is known.

import ControllerCore
import EventLoop
import KVBase
import ReplicationCore
import ShardCore

extension ControllerServer {
    private static let pollInterval = Nanoseconds.milliseconds(50)
    /// For groups that do not hold the table now. They matter only if it has just left them.
    private static let otherGroupsPatience = Nanoseconds.seconds(2)

    /// Calls `completion` with the commit position that each group's leader reports next. Those positions include every
    /// deletion that was acknowledged before `start`. Groups that do not report in time are left out.
    func awaitCommitPositions(
        forTable name: String, since start: Instant,
        _ completion: @escaping ([GroupID: LogPosition]) -> Void
    ) {
        guard let controller, controller.isActing else { return completion([:]) }
        let (positions, silent) = controller.commitPositions(reportedAfter: start)
        let waited = loop.now - start
        let isAwaited =
            waited < Self.otherGroupsPatience
            ? !silent.isEmpty
            : controller.shards.elements.contains {
                silent.contains($0.group) && controller.tables[$0.table]?.name == name
            }
        guard isAwaited, waited < Self.planPatience else {
            return completion(positions.mapValues { LogPosition(index: $0.index, term: $0.term) })
        }
        loop.schedule(after: Self.pollInterval) { [unowned self] in
            awaitCommitPositions(forTable: name, since: start, completion)
        }
    }
}
