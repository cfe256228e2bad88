// Decides whether the controller's metrics may name tables and clients.

/// Setting `metrics.names` on the routers alone must suffice, as it did when only they exported names. Their settings
/// are not stored, so after a restart a router counts as hiding names until it has reported.
struct MetricNamePolicy {
    private let isEnabled: Bool
    /// By router name, from its last report. One that is down stays here.
    private var hidesNames: [String: Bool] = [:]

    /// `isEnabled`: this controller's own setting.
    init(isEnabled: Bool) { self.isEnabled = isEnabled }

    mutating func record(router name: String, hidesNames: Bool) {
        self.hidesNames[name] = hidesNames
    }

    /// `routers`: the names of all known routers. Below format version 6, that list is empty after a restart.
    func allowsNames(routers: [String]) -> Bool {
        isEnabled && !hidesNames.isEmpty && !hidesNames.values.contains(true)
            && routers.allSatisfy { hidesNames[$0] != nil }
    }
}
