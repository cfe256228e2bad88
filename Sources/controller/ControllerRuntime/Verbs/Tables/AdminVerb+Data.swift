// The handlers of calls about backups, restores, controllers and upgrades.

import AdminAPI

extension AdminVerb {
    static var data: [AdminVerb] {
        [
            AdminVerb(API.ListControllers.self, ControllerServer.listControllers),
            AdminVerb(API.AddController.self, ControllerServer.addController),
            AdminVerb(API.RemoveController.self, ControllerServer.removeController),
            AdminVerb(API.BackupStatus.self, ControllerServer.showBackup),
            AdminVerb(API.BackUpMetadata.self, ControllerServer.startBackupNow),
            AdminVerb(API.ListBackup.self, ControllerServer.listBackup),
            AdminVerb(API.ShowBackup.self, ControllerServer.showBackedUpState),
            AdminVerb(API.VerifyBackup.self, ControllerServer.startVerification),
            AdminVerb(API.ShowBackupVerification.self, ControllerServer.showVerification),
            AdminVerb(API.ShowBackupJob.self, ControllerServer.showBackupJob),
            AdminVerb(API.DataBackupStatus.self, ControllerServer.showDataBackup),
            AdminVerb(API.BackUpData.self, ControllerServer.startDataBackup),
            AdminVerb(API.ListDataBackup.self, ControllerServer.listDataBackup),
            AdminVerb(API.VerifyDataBackup.self, ControllerServer.startDataVerification),
            AdminVerb(API.ShowDataVerification.self, ControllerServer.showDataVerification),
            AdminVerb(API.StartDrill.self, ControllerServer.startDrill),
            AdminVerb(API.VerifyTables.self, ControllerServer.verifyTables),
            AdminVerb(API.KeepRecoveryPoint.self, ControllerServer.pinRecoveryPoint),
            AdminVerb(API.ShowDataBackupJob.self, ControllerServer.showDataJob),
            AdminVerb(API.PlanTableRestore.self, ControllerServer.planRestore),
            AdminVerb(API.PlanClusterRestore.self) { $0.siteRestores.plan },
            AdminVerb(API.SupplyRestoreSecrets.self) { $0.siteRestores.supply },
            AdminVerb(API.RestoreRevocations.self, ControllerServer.restoreRevocations),
            AdminVerb(API.RestoreTable.self, ControllerServer.restoreTable),
            AdminVerb(API.OpenKeyRead.self, ControllerServer.openKeyRead),
            AdminVerb(API.NextKeyPage.self, ControllerServer.takeKeyPage),
            AdminVerb(API.UpgradeStatus.self, ControllerServer.showUpgrade),
            AdminVerb(API.FinishUpgrade.self, ControllerServer.finishUpgrade),
            AdminVerb(API.MigrateMetadata.self, ControllerServer.migrate),
            AdminVerb(API.ShowMetadataBackend.self, ControllerServer.showHome),
            AdminVerb(API.CheckMigration.self, ControllerServer.checkMove),
            AdminVerb(API.PrepareMigration.self, ControllerServer.prepareMove),
        ]
    }
}
