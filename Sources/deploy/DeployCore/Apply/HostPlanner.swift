/// Plans the actions on one host. It updates its copy of the host's facts as it plans, so each call assumes that the
/// actions of earlier calls have run.
struct HostPlanner {
    private var facts: HostFacts
    private var actions: [HostAction] = []

    init(_ facts: HostFacts) { self.facts = facts }

    mutating func takeActions() -> [HostAction] {
        defer { actions = [] }
        return actions
    }

    func needsRestart(_ service: ManagedService) -> Bool {
        facts.state[service.restartMarker] != nil
    }
    func isActive(_ service: ManagedService) -> Bool { service.isActive(on: facts) }

    mutating func install(_ desired: DesiredHost, packages: [String], of build: PackageBuild) {
        if !build.isInstalled(packages, on: facts) {
            // Reinstalling the others would replace the executables of running daemons.
            let isCurrent =
                PackageBuild(installedOn: facts).map(build.variant(for: facts).matches) == true
            if build.isInstalledForAnotherPlatform(on: facts) {
                for unit in desired.units
                where unit.hasSuffix(".service") && packages.contains(where: unit.hasPrefix) {
                    mark(ManagedService(unit: unit), .restart)
                }
            }
            actions.append(
                .install(
                    packages.filter { !isCurrent || facts.packages[$0] == nil },
                    version: build.version))
        }
        let missing = desired.systemPackages.filter { facts.packages[$0] == nil }
        if !missing.isEmpty { actions.append(.installSystemPackages(missing)) }
        for path in desired.directories {
            let found = facts.directories[path] ?? DirectoryFacts()
            // An empty directory of root is typically a new mount point.
            if !found.exists || found.isEmpty && found.owner.hasPrefix("root:") {
                actions.append(.makeDirectory(path))
            }
        }
    }

    mutating func validate(
        _ daemon: Topology.Daemon, in desired: DesiredHost, secretDigests: [String: String]
    ) {
        let hasNewSecret = desired.secrets.contains {
            $0.units.contains(daemon.unit) && facts.files[$0.path]?.digest != secretDigests[$0.path]
        }
        for file in desired.files where file.path == daemon.settingsPath {
            guard hasNewSecret || facts.files[file.path]?.text != file.content else { continue }
            actions.append(.validate(daemon, settings: file.content))
        }
    }

    /// Plans to write a secret, unless the host's copy already has this `digest`. Also marks the services that use the
    /// secret for a restart, among `daemons` and optional services such as Prometheus.
    mutating func write(_ secret: DesiredSecret, digest: String?, for daemons: [ManagedService]) {
        guard facts.files[secret.path]?.digest != digest else { return }
        let services = daemons + ManagedService.optionalUnits.map(ManagedService.init(unit:))
        for service in services where secret.units.contains(service.unit) {
            mark(service, .restart)
        }
        actions.append(.writeSecret(secret))
    }

    mutating func configure(_ services: [ManagedService], as desired: DesiredHost) {
        for file in desired.files {
            guard let service = services.first(where: { $0.units.contains(file.unit) }) else {
                continue
            }
            let old = facts.files[file.path]
            guard old?.text != file.content || old?.origin != .deployed else { continue }
            var effect = file.effect(replacing: old?.text)
            // Nothing shows whether the service has loaded a local edit.
            if old?.origin == .edited, effect == .nothing { effect = .restart }
            mark(service, effect, includesSocket: file.unit == RouterSocket.unit)
            if file.needsDaemonReload { setState(ManagedService.systemdMarker, "pending") }
            let replaced = old?.origin == .packaged ? nil : old
            actions.append(.write(file, replacing: replaced))
            facts.files[file.path] = FileFacts(text: file.content)
        }
        reloadSystemd()
    }

    /// Plans to enable the service, and to start it unless it is running. If `interrupts` is true, a running service is
    /// restarted.
    mutating func start(_ service: ManagedService, interrupts: Bool = false) {
        if !service.isEnabled(on: facts) { actions.append(.enable(service)) }
        if interrupts || !isActive(service) {
            let isStale = needsRestart(service) || facts.state[service.reloadMarker] != nil
            let afresh = service.isStarted(on: facts) && (interrupts || isStale)
            actions.append(.start(service, afresh: afresh))
            clearMarkers(of: service)
        }
        for unit in service.units { facts.units[unit] = UnitFacts() }
    }

    mutating func reload(_ service: ManagedService) {
        guard facts.state[service.reloadMarker] != nil, isActive(service) else { return }
        if !needsRestart(service) { actions.append(.reload(service)) }
        setState(service.reloadMarker, nil)
    }

    /// Treats the service as restarted in further planning. It adds no action, because the rolling restart itself
    /// clears the host's restart marker.
    mutating func assumeRestarted(_ service: ManagedService) {
        facts.state[service.restartMarker] = nil
    }

    mutating func stop(_ service: ManagedService) {
        if service.isStarted(on: facts)
            || service.units.contains(where: { facts.units[$0]?.isEnabled == true })
        {
            actions.append(.stop(service))
        }
        for unit in service.units { facts.units[unit] = nil }
        clearMarkers(of: service)
    }

    /// Plans to remove the files that `apply` deployed and the host no longer needs. Settings files and credentials
    /// stay with the data that they belong to, and locally edited files stay too.
    mutating func removeFiles(notIn desired: DesiredHost) {
        for (path, file) in facts.files.sorted(by: { $0.key < $1.key })
        where file.origin == .deployed && path.hasPrefix("/etc/") && !path.hasSuffix(".ini")
            && !path.hasPrefix(HostPaths.credentials) && path != desired.authorityPath
            && !desired.files.contains(where: { $0.path == path })
        {
            if path.hasPrefix("/etc/systemd/") { setState(ManagedService.systemdMarker, "pending") }
            actions.append(.removeFile(path))
        }
        reloadSystemd()
    }

    private mutating func mark(
        _ service: ManagedService, _ effect: ChangeEffect, includesSocket: Bool = false
    ) {
        guard service.isStarted(on: facts) else { return }
        if effect == .reload { setState(service.reloadMarker, "pending") }
        if effect == .restart, includesSocket || !needsRestart(service) {
            setState(
                service.restartMarker, includesSocket ? Topology.Daemon.socketRestart : "pending")
        }
    }

    private mutating func clearMarkers(of service: ManagedService) {
        setState(service.restartMarker, nil)
        setState(service.reloadMarker, nil)
    }

    private mutating func reloadSystemd() {
        guard facts.state[ManagedService.systemdMarker] != nil else { return }
        actions.append(.reloadSystemd)
        setState(ManagedService.systemdMarker, nil)
    }

    private mutating func setState(_ key: String, _ value: String?) {
        guard facts.state[key] != value else { return }
        facts.state[key] = value
        actions.append(.setState(key, value))
    }
}
