// Releases 0.3 and 0.4 created a cluster at format version 1 and upgraded it without waiting periods.
// A cluster whose daemons never all ran at once can still be in the middle of that initial upgrade.

import KVBase
import SecurityCore

extension FormatUpgrade {
    /// Whether a cluster created by release 0.3 or 0.4 has not finished its first upgrade from format version 1. Such a
    /// cluster may require authentication although its metadata does not say so yet.
    public var isInitial: Bool { watch != nil && since == nil }
}

extension ClusterRecords {
    /// Whether the setting `upgrade.hold` must not take effect yet. It would end the initial upgrade, and a cluster
    /// whose security state is not stored by then would be mistaken for a cluster created without authentication.
    func initialUpgradeDefersHold(_ security: SecurityState) -> Bool {
        formatUpgrade.isInitial && formatVersion <= .authentication && security.number == 0
    }
}
