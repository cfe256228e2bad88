/// Decides whether the controller's metrics may name tables and clients. Setting `metrics.names` on the routers alone
/// must suffice, as it did when only they exported names. Their settings are not stored, so after a restart names stay
/// hidden until a router has reported. There is no need to wait for all: a router that allows names exports them
/// itself.
struct MetricNamePolicy {
    private let isEnabled: Bool
    /// Whether each router hides names, from its last report. The entry of a router that is down remains.
    private var hidesNames: [String: Bool] = [:]

    /// `isEnabled`: this controller's own setting.
    init(isEnabled: Bool) { self.isEnabled = isEnabled }

    mutating func record(router name: String, hidesNames: Bool) {
        self.hidesNames[name] = hidesNames
    }

    var allowsNames: Bool { isEnabled && !hidesNames.isEmpty && !hidesNames.values.contains(true) }
}
