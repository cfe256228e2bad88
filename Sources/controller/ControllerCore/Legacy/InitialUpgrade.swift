// Releases 0.3 and 0.4 created a cluster at format version 1 and upgraded it without waiting periods.
// A cluster whose daemons never all ran at once can still be in the middle of that initial upgrade.

import KVBase
import SecurityCore

extension FormatUpgrade {
    /// Whether the initial upgrade is unfinished. Such a cluster may require authentication although
    /// its metadata does not say so yet.
    public var isInitial: Bool { watch != nil && since == nil }
}

extension ClusterRecords {
    /// Whether `upgrade.hold` must wait. A hold ends the initial upgrade, and a cluster whose security
    /// state is not stored by then would be mistaken for one that was created without authentication.
    func initialUpgradeDefersHold(_ security: SecurityState) -> Bool {
        formatUpgrade.isInitial && formatVersion <= .authentication && security.number == 0
    }
}
