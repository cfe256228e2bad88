// The list of all commands.

/// A new command goes into the `commands` of its family, in the folder of its subject. A new family is also
/// listed here, and its noun in `HelpOverview.swift`.
enum CommandCatalog {
    /// Every command under each of its names.
    static let all = Spellings.expand(families.flatMap { $0 })

    /// Help and completion list the verbs of a noun in this order.
    private static let families: [[Command]] = [
        StatusCommands.commands,
        InspectionCommands.commands,
        RouterCommands.commands,
        [WaitCommand.command],
        ControllerCommands.commands,
        TableCommands.commands,
        ColocationCommands.commands,
        DatabaseCommands.commands,
        RecordCommands.commands,
        FileCommands.commands,
        KeyCommands.commands,
        VerifyCommands.commands,
        BackupCommands.commands,
        RecoveryPointCommands.commands,
        MetadataCommands.commands,
        [ClusterRestoreCommand.command],
        MetadataRestoreCommands.commands,
        UpgradeCommands.commands,
        [TopCommand.command],
        WhoCommands.commands,
        [HeatCommand.command],
        ShardCommands.commands,
        [ApplyPlanCommand.command],
        PlacementCommands.commands,
        OperationCommands.commands,
        [DoctorCommand.command],
        EventCommands.commands,
        [RunbookCommand.command],
        [WhatIfCommand.command],
        [DecommissionCommand.command],
        NodeCommands.commands,
        SettingCommands.commands,
        QuotaCommands.commands,
        APITokenCommands.commands,
        AuditCommands.commands,
        SecurityCommands.commands,
        CertificateCommands.commands,
        UserCommands.commands,
        LoginCommands.commands,
        PlaygroundCommands.commands,
        [ClusterInitCommand.command],
        [ClusterCheckCommand.command],
        [ClusterApplyCommand.command],
        RolloutCommands.commands,
        DebugCommands.commands,
        ToolCommands.commands,
        [HelpCommand.command],
    ]
}
