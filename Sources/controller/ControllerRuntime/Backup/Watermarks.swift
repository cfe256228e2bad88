import ControllerCore
import EventLoop
import KVBase
import ReplicationCore
import ShardCore

/// Brings the data backup up to date before it is read, and finds how far it must reach to include the last flush or
/// drop of a table.
final class Watermarks {
    /// How long a reader waits for recent writes to reach the backup.
    static let timeout = Nanoseconds.seconds(10)
    /// The clock skew that a recovery point tolerates, in nanoseconds.
    static let clockDifferenceMax: UInt64 = 2_000_000_000
    private static let pollInterval = Nanoseconds.milliseconds(50)
    /// How long `awaitCommitPositions` waits for groups that have no shard of the table. They matter only if a shard
    /// has just moved away from them.
    private static let otherGroupsTimeout = Nanoseconds.seconds(2)

    private let core: CoreDriver

    init(core: CoreDriver) { self.core = core }

    /// Makes idle groups log a watermark, an entry that shows their backup to be complete up to the present.
    /// `repeatedly` asks again over 7 s, which a restore to before a flush or drop needs: a group may have no leader
    /// yet, or a leader whose clock has not reached the time of another group's flush.
    func request(repeatedly: Bool) {
        core.step(.markLogs)
        guard repeatedly else { return }
        for delay in [500, 2_000, 4_000, 7_000] as [UInt64] {
            core.loop.schedule(after: .milliseconds(delay)) { [unowned self] in
                if core.controller?.isActive == true { core.step(.markLogs) }
            }
        }
    }

    /// Calls `completion` with the commit position that each group's leader reports next. Those positions include every
    /// deletion that was acknowledged before `start`. Groups that do not report in time are left out.
    func awaitCommitPositions(
        forTable name: String, since start: Instant,
        _ completion: @escaping ([GroupID: LogPosition]) -> Void
    ) {
        guard let controller = core.controller, controller.isActive else { return completion([:]) }
        let (positions, silent) = controller.records.commitPositions(reportedAfter: start)
        let waited = core.loop.now - start
        let isAwaited =
            waited < Self.otherGroupsTimeout
            ? !silent.isEmpty
            : controller.records.shards.elements.contains {
                silent.contains($0.group) && controller.records.tables[$0.table]?.name == name
            }
        guard isAwaited, waited < Self.timeout else {
            return completion(positions.mapValues { LogPosition(index: $0.index, term: $0.term) })
        }
        core.loop.schedule(after: Self.pollInterval) { [unowned self] in
            awaitCommitPositions(forTable: name, since: start, completion)
        }
    }
}
