// Warns that the point before a flush or drop lacks what an earlier flush deleted.

import AdminAPI
import BackupCore
import KVBase
import OperatorClient

enum EarlierFlush {
    /// Warns if `table` was also flushed before the flush or drop that a restore undoes, so that older keys stay
    /// missing. `point` is the name of the undone deletion, or the sequencer just before it.
    static func warn(of table: String, before point: String, _ cluster: Cluster) {
        // The recovery point is valid without the warning, so a caller who may not list the backup continues.
        guard let selected = sequencer(in: point),
            let list = try? BackupJob.onData(API.ListDataBackup(), cluster).result.body
        else { return }
        // The latest comes first, and is the selected one.
        let deletions = (list.deletions ?? []).filter {
            $0.table == table && sequencer(in: $0.point).map { $0.previous <= selected } == true
        }
        guard let earlier = deletions.dropFirst().first,
            earlier.kind == Deletion.Kind.flush.rawValue
        else { return }
        Terminal.say(
            "warning: \(table) was also flushed at \(Clock.text(earlier.at)), so this recovery point has only the keys "
                + "written since then, if any; to undo that flush, use --at \(earlier.point)")
    }

    /// The sequencer in a point such as `before-flush:SEQUENCER`.
    static func sequencer(in point: String) -> Sequencer? {
        point.split(separator: ":").last.flatMap { Sequencer($0) }
    }
}
