/// The hosts that `kvctl cluster reboot` has yet to reboot. Each selected host stores its boot ID beforehand, so that a
/// later run can tell from a different ID that the host has rebooted.
struct RebootProgress {
    static let bootKey = "reboot.boot"
    static let selectionKey = "reboot.selection"

    /// The hosts to reboot.
    private(set) var pending: [String] = []
    /// The hosts that have rebooted, and still store the ID of their previous boot.
    private(set) var finished: [String] = []
    private(set) var isResumed = false
    /// The steps that record a new run on the hosts: each selected host's boot ID, then the list of selected hosts. The
    /// list comes last, because once it is stored, a host without a stored boot ID counts as rebooted.
    private(set) var opening: [RolloutStep] = []
    private(set) var closing: [RolloutStep] = []

    /// The progress of a rollout that reboots nothing.
    init() {}

    /// Resumes the stored run if it selected the same hosts, and otherwise begins a new run. `names` selects the hosts,
    /// and an empty list selects all.
    init(hosts names: [String], _ topology: Topology, _ facts: [String: HostFacts]) {
        let selected = topology.hosts.filter { names.isEmpty || names.contains($0.name) }
            .compactMap { facts[$0.name] }
        guard let first = selected.first else { return }
        let selection = selected.map(\.name).joined(separator: " ")
        func set(_ key: String, on host: String, to value: String?) -> RolloutStep {
            .perform(.setState(host: host, key: key, value: value))
        }
        isResumed = first.state[Self.selectionKey] == selection
        closing = [set(Self.selectionKey, on: first.name, to: nil)]
        if isResumed {
            pending = selected.filter { $0.state[Self.bootKey] == $0.system.bootID }.map(\.name)
            finished = selected.filter { $0.state[Self.bootKey] != nil }.map(\.name).filter {
                !pending.contains($0)
            }
        } else {
            pending = selected.map(\.name)
            // This run replaces an abandoned one.
            opening =
                facts.filter { $1.state[Self.selectionKey] != nil }.keys.sorted().map {
                    set(Self.selectionKey, on: $0, to: nil)
                } + selected.map { set(Self.bootKey, on: $0.name, to: $0.system.bootID) }
                + [set(Self.selectionKey, on: first.name, to: selection)]
        }
    }
}

extension SystemFacts {
    /// The kernel's random ID of the current boot.
    public var bootID: String { String(instance.prefix { $0 != " " }) }
}
