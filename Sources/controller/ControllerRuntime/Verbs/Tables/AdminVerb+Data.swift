// The handlers of calls about backups, restores, controllers and upgrades.

import AdminAPI

extension AdminVerb {
    static var data: [AdminVerb] {
        [
            AdminVerb(API.ListControllers.self) { $0.roster.listControllers },
            AdminVerb(API.AddController.self) { $0.roster.addController },
            AdminVerb(API.RemoveController.self) { $0.roster.removeController },
            AdminVerb(API.BackupStatus.self) { $0.metadataBackup.showBackup },
            AdminVerb(API.BackUpMetadata.self) { $0.metadataBackup.startBackupNow },
            AdminVerb(API.ListBackup.self) { $0.metadataBackup.listBackup },
            AdminVerb(API.ShowBackup.self) { $0.metadataBackup.showBackedUpState },
            AdminVerb(API.VerifyBackup.self) { $0.metadataBackup.startVerification },
            AdminVerb(API.ShowBackupVerification.self) { $0.metadataBackup.showVerification },
            AdminVerb(API.ShowBackupJob.self) { $0.metadataBackup.showBackupJob },
            AdminVerb(API.DataBackupStatus.self) { $0.dataBackup.showDataBackup },
            AdminVerb(API.BackUpData.self) { $0.dataBackup.startDataBackup },
            AdminVerb(API.ListDataBackup.self) { $0.dataBackup.listDataBackup },
            AdminVerb(API.VerifyDataBackup.self) { $0.dataBackup.startDataVerification },
            AdminVerb(API.ShowDataVerification.self) { $0.dataBackup.showDataVerification },
            AdminVerb(API.StartDrill.self) { $0.dataBackup.startDrill },
            AdminVerb(API.VerifyTables.self) { $0.tables.verifyTables },
            AdminVerb(API.KeepRecoveryPoint.self) { $0.dataBackup.pinRecoveryPoint },
            AdminVerb(API.ShowDataBackupJob.self) { $0.siteRestores.showJob },
            AdminVerb(API.PlanTableRestore.self) { $0.tableRestores.planRestore },
            AdminVerb(API.PlanClusterRestore.self) { $0.siteRestores.plan },
            AdminVerb(API.SupplyRestoreSecrets.self) { $0.siteRestores.supply },
            AdminVerb(API.RestoreRevocations.self) { $0.security.restoreRevocations },
            AdminVerb(API.RestoreTable.self) { $0.tableRestores.restoreTable },
            AdminVerb(API.OpenKeyRead.self) { $0.keyReads.openKeyRead },
            AdminVerb(API.NextKeyPage.self) { $0.keyReads.nextKeyPage },
            AdminVerb(API.UpgradeStatus.self) { $0.upgrades.showUpgrade },
            AdminVerb(API.FinishUpgrade.self) { $0.upgrades.finishUpgrade },
            AdminVerb(API.MigrateMetadata.self) { $0.migrations.migrate },
            AdminVerb(API.ShowMetadataBackend.self) { $0.migrations.showBackend },
            AdminVerb(API.CheckMigration.self) { $0.migrations.checkMove },
            AdminVerb(API.PrepareMigration.self) { $0.migrations.prepareMove },
        ]
    }
}
