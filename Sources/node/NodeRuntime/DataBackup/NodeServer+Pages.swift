// Pages for the backup, and shards that are restored from it.

import DataBackup
import KVBase
import ObjectStore
import SystemdSupport

extension NodeServer {
    /// Called every second.
    func copyPages() {
        restores.tidy()
        refills.tick()
        guard let keeper = capture?.keeper else { return }
        if pages == nil {
            do throws(DatabaseError) {
                pages = try PageCopies(self, keeper)
            } catch {
                log.warning("cannot start the base backup", [LogField("reason", error.message)])
            }
        }
        pages?.goOn()
    }

    /// After the loop ended.
    func closeBackupReaders() {
        // Whoever waits for it waits no longer.
        settings.dataBackup?.store.abort()
        pages?.close()
        restores.close()
    }
}
