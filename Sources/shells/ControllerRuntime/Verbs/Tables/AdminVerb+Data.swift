// The handlers of calls about backups, restores, controllers and upgrades.

import AdminAPI
import SecurityCore

extension AdminVerb {
    static var data: [AdminVerb] {
        [
            AdminVerb(
                "controller.list", .viewer, .reads, isForAll: true, ControllerServer.listControllers
            ),
            AdminVerb("controller.add", .admin, .changes, ControllerServer.addController),
            AdminVerb("controller.remove", .admin, .changes, ControllerServer.removeController),
            AdminVerb("backup.status", .viewer, .reads, ControllerServer.showBackup),
            AdminVerb("backup.now", .operator, .changes, ControllerServer.startBackupNow),
            AdminVerb("backup.list", .viewer, .reads, ControllerServer.listBackup),
            AdminVerb("backup.show", .viewer, .reads, ControllerServer.showBackedUpState),
            AdminVerb("backup.verify", .operator, .changes, ControllerServer.startVerification),
            AdminVerb("backup.verified", .viewer, .reads, ControllerServer.showVerification),
            AdminVerb("backup.job", .viewer, .reads, ControllerServer.showBackupJob),
            AdminVerb("data-backup.status", .viewer, .reads, ControllerServer.showDataBackup),
            AdminVerb("data-backup.now", .operator, .changes, ControllerServer.startDataBackup),
            AdminVerb("data-backup.list", .viewer, .reads, ControllerServer.listDataBackup),
            AdminVerb(
                "data-backup.verify", .operator, .changes, ControllerServer.startDataVerification),
            AdminVerb(
                "data-backup.verified", .viewer, .reads, ControllerServer.showDataVerification),
            AdminVerb("data-backup.drill", .operator, .changes, ControllerServer.startDrill),
            AdminVerb("data-backup.keep", .operator, .changes, ControllerServer.keepMoment),
            AdminVerb("data-backup.job", .viewer, .reads, ControllerServer.showDataJob),
            AdminVerb("table.restore.plan", .viewer, .reads, ControllerServer.planRestore),
            AdminVerb("cluster.restore.plan", .viewer, .reads, ControllerServer.planClusterRestore),
            AdminVerb("table.restore", .operator, .changes, ControllerServer.restoreTable),
            AdminVerb("upgrade.status", .viewer, .reads, ControllerServer.showUpgrade),
            AdminVerb("upgrade.finish", .operator, .changes, ControllerServer.finishUpgrade),
            AdminVerb("metadata.migrate", .admin, .plans, ControllerServer.migrate),
            AdminVerb("metadata.home", .viewer, .reads, isForAll: true, ControllerServer.showHome),
            AdminVerb("metadata.check", .admin, .reads, isForAll: true, ControllerServer.checkMove),
            AdminVerb(
                "metadata.prepare", .admin, .reads, isForAll: true, ControllerServer.prepareMove),
        ]
    }
}
