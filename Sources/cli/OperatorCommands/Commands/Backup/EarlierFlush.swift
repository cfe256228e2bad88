// Warns when undoing a flush or drop will not bring back the keys that an earlier flush deleted.

import AdminAPI
import BackupCore
import KVBase
import OperatorClient

enum EarlierFlush {
    /// Warns if `table` was also flushed before the flush or drop that a restore undoes, because the keys deleted by
    /// the earlier flush stay missing. `point` is the recovery point: a name such as `before-flush:SEQUENCER`, or the
    /// sequencer just before the undone deletion.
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

    /// Parses the sequencer at the end of a recovery point such as `before-flush:SEQUENCER`. Returns nil if there is
    /// none.
    static func sequencer(in point: String) -> Sequencer? {
        point.split(separator: ":").last.flatMap { Sequencer($0) }
    }
}
