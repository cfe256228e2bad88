// Puts a controller's metadata log on a simulated device.

import KVBase
import MetadataCore
import MetadataStore
import ReplicatedLog

extension SimulatedLog: MetadataLog {}

/// `@unchecked`: a simulation runs on one thread.
struct SimulatedMetadataLog: MetadataLogStorage, @unchecked Sendable {
    let file: SimulatedLogFile

    func create(in directory: String, replica: ReplicaID) {
        file.erase()
        file.write([.created(MetadataReplica.group, replica)])
        file.sync()
    }

    func open(
        in directory: String, didSync: @escaping @Sendable (Nanoseconds) -> Void
    ) -> (any MetadataLog, [RecoveredGroup]) {
        let (log, groups) = file.open()
        log.onWritten = { _, sync in didSync(sync) }
        return (log, groups)
    }
}
