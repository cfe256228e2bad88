/// Decides whether the controller's metrics may name tables and clients. They may if this controller's `metrics.names`
/// is on, at least one router has reported that setting, and none has it off, so turning it off on the routers
/// suffices. There is no need to wait for all routers: one that allows names exports them itself.
struct MetricNamePolicy {
    private let isEnabled: Bool
    /// Whether each router hides names, from its last report. The entry of a router that is down remains.
    private var hidesNames: [String: Bool] = [:]

    /// `isEnabled` is the value of this controller's own setting `metrics.names`.
    init(isEnabled: Bool) { self.isEnabled = isEnabled }

    mutating func record(router name: String, hidesNames: Bool) {
        self.hidesNames[name] = hidesNames
    }

    var allowsNames: Bool { isEnabled && !hidesNames.isEmpty && !hidesNames.values.contains(true) }
}
