// Orders the steps of `kvctl cluster apply`. A plan depends only on what was observed, so after an
// interruption the next plan holds the remaining steps.

import KVBase

public struct ApplyPlanner {
    public static let rootSecretPath = HostPaths.credential("kvcontrollerd.security.seal")
    /// The most controllers that a cluster can have.
    private static let controllersMax = 5
    /// The names of the systemd credentials that are the same for all daemons of a role, and that a new daemon
    /// therefore copies from a peer.
    private static let sharedCredentials = [
        "backup", "backup.key", "data-backup.key", "admin.token", "auth.password",
        "etcd.password.file",
    ]

    private typealias HostedDaemon = ApplySituation.HostedDaemon

    private let situation: ApplySituation
    private var hosts: [String: HostPlanner] = [:]
    private var plan = ApplyPlan()
    private var stage = ApplyStep.Stage.record
    /// The inventory that each host, by name, will have stored once the steps planned so far have run.
    private var recorded: [String: Inventory]
    private var latest: Inventory
    private let opening: Inventory

    private var topology: Topology { situation.topology }
    private var cluster: ClusterConfiguration { situation.cluster }

    public static func plan(
        _ topology: Topology, _ observed: ApplyObservation, _ options: ApplyOptions
    ) -> ApplyPlan {
        let situation = ApplySituation(topology, observed, options)
        let stale = StaleDirectories(situation)
        var planner = ApplyPlanner(
            stale.steps.isEmpty ? situation : ApplySituation(topology, stale.observed, options))
        guard planner.plan.refusals.isEmpty else { return planner.plan }
        // Stale directories are renamed first, because once the inventory lists a daemon as joining, any data in its
        // directories counts as its own.
        planner.plan.steps = stale.steps
        if planner.plan.isPartial { planner.reviveControllers() } else { planner.converge() }
        return planner.plan
    }

    private init(_ situation: ApplySituation) {
        self.situation = situation
        recorded = situation.observed.inventories
        latest = situation.inventory
        let parts = ClusterParts(situation)
        opening = situation.openingInventory
        for name in situation.observed.hosts.keys.sorted() {
            hosts[name] = situation.facts(ofOwn: name).map(HostPlanner.init)
        }
        plan.refusals = ApplyGuards.refusals(in: situation, parts)
        plan.removals = parts.removals
        plan.unreachable = situation.unreachable.map(\.name)
        plan.createsCluster = situation.isBootstrap
        plan.isPartial = situation.isSilent
        plan.completesCreation =
            !plan.isPartial && opening.isCreating
    }

    /// Plans all steps that create the cluster, or bring a running one in line with the topology. It adds members
    /// before it removes any, and removes dead members before it restarts live ones.
    private mutating func converge() {
        let new = situation.newControllers
        let current = situation.daemons(.controller).filter { hosted in
            !new.contains { $0.daemon == hosted.daemon }
        }
        let others = situation.daemons.filter { $0.daemon.role != .controller }
        record(opening)
        install()
        validate(situation.daemons)
        inspectBackups()
        distributeSecrets()
        configure(current)
        configure(others + new, as: situation.transitional)
        startControllers(current)
        let joined = restoreSite(with: others)
        join(others.filter { hosted in !joined.contains(hosted.daemon) })
        recordJoined(current + others)
        if situation.pendingRestore == nil { configureCluster() }
        plan.notes += situation.restoreNotes
        updateServices()
        retire(.router)
        removeLostControllers()
        removeNodes()
        if situation.changesControllers {
            if !new.isEmpty { loadChanges(of: others) }
            changeControllers()
            recordJoined(new)
            configure(others + new)
        }
        retire(.controller)
        loadChanges(of: situation.daemons)
        finish()
        plan.notes += ApplyNotes.notes(in: situation)
    }

    /// Plans to start the stopped controllers of a cluster that has no active one. Controllers without data stay off
    /// unless they use etcd, because they could form a second cluster.
    private mutating func reviveControllers() {
        let stopped = situation.daemons(.controller).filter {
            ($0.facts.hasData(of: $0.daemon) || $0.daemon.usesEtcd)
                && !ManagedService($0.daemon).isActive(on: $0.facts)
        }
        validate(stopped)
        configure(stopped)
        stage = .start
        for hosted in stopped { on(hosted.host.name) { $0.start(ManagedService(hosted.daemon)) } }
        add(.awaitControllers)
    }

    // MARK: Hosts

    private mutating func install() {
        stage = .install
        let observed = situation.observed
        for host in situation.reachable {
            let desired = situation.desired(host)
            let packages = topology.packageNames(on: observed.hosts[host.name])
            on(host.name) { $0.install(desired, packages: packages, of: observed.build) }
        }
        for hosted in situation.daemons where hosted.member?.phase != .joined {
            if !cluster.contains(hosted.daemon) { inheritCredentials(hosted) }
        }
    }

    /// Plans to copy hand-installed credentials that a new daemon lacks from a member with the same role.
    private mutating func inheritCredentials(_ hosted: HostedDaemon) {
        let managed = situation.desired(hosted.host).secrets.map(\.path)
        for name in Self.sharedCredentials {
            let path = HostPaths.credential("\(hosted.daemon.role.program).\(name)")
            guard hosted.facts.files[path] == nil, !managed.contains(path),
                let peer = situation.daemons(hosted.daemon.role).first(where: {
                    $0.facts.files[path] != nil && cluster.contains($0.daemon)
                })
            else { continue }
            add(.copySecret(path: path, from: peer.host.name, to: hosted.host.name))
        }
    }

    private mutating func validate(_ daemons: [HostedDaemon]) {
        stage = .validate
        let digests = situation.observed.secretDigests
        for hosted in daemons {
            let desired = situation.desired(hosted.host)
            on(hosted.host.name) { $0.validate(hosted.daemon, in: desired, secretDigests: digests) }
        }
    }

    private mutating func distributeSecrets() {
        stage = .configure
        let controllers = situation.daemons(.controller).filter { !$0.daemon.usesExternalCA }
        if situation.pendingRestore?.hasRootSecret == true {
            add(.installRootSecret(on: controllers.map(\.host.name)))
        } else if situation.isBootstrap, topology.isSecure, let first = controllers.first {
            let path = Self.rootSecretPath
            let holder = controllers.first { $0.facts.files[path] != nil }
            let source = (holder ?? first).host.name
            if holder == nil { add(.generateRootSecret(on: source)) }
            for other in controllers
            where other.facts.files[path] == nil && other.host.name != source {
                add(.copySecret(path: path, from: source, to: other.host.name))
            }
        }
        for host in situation.reachable {
            for secret in situation.desired(host).secrets {
                let digest = situation.observed.secretDigests[secret.path]
                on(host.name) {
                    $0.write(secret, digest: digest, for: host.daemons.map(ManagedService.init))
                }
            }
        }
    }

    private mutating func configure(_ daemons: [HostedDaemon], as transitional: Topology? = nil) {
        stage = .configure
        for host in (transitional ?? topology).hosts {
            let services = daemons.filter { $0.host.name == host.name }.map {
                ManagedService($0.daemon)
            }
            if services.isEmpty { continue }
            let desired = transitional?.desired(host) ?? situation.desired(host)
            on(host.name) { $0.configure(services, as: desired) }
        }
    }

    /// Plans a reload or a rolling restart of the daemons whose files have changed. Restarts are postponed while any
    /// host is unreachable.
    private mutating func loadChanges(of daemons: [HostedDaemon]) {
        stage = .restart
        for hosted in daemons { on(hosted.host.name) { $0.reload(ManagedService(hosted.daemon)) } }
        // An unreachable host may be a failure domain that is down already.
        guard plan.unreachable.isEmpty else { return }
        let stale = daemons.filter {
            hosts[$0.host.name]?.needsRestart(ManagedService($0.daemon)) == true
        }
        let isUnfinished =
            daemons.count == situation.daemons.count
            && RolloutPlan.hasUnfinishedWork(topology, situation.observed.hosts)
        if !stale.isEmpty || isUnfinished { add(.rollingRestart(stale.map(\.daemon))) }
        for hosted in stale {
            on(hosted.host.name) { $0.assumeRestarted(ManagedService(hosted.daemon)) }
        }
    }

    /// Plans the updates of the services other than daemons: Prometheus, Alertmanager, HAProxy, and the systemd target
    /// that starts everything at boot.
    private mutating func updateServices() {
        stage = .services
        for host in situation.reachable {
            guard let path = situation.desired(host).authorityPath else { continue }
            let installed = situation.observed.hosts[host.name]?.files[path]?.text
            if situation.isBootstrap || cluster.authority != nil && installed != cluster.authority {
                add(.writeAuthority(path: path, on: host.name))
            }
        }
        for name in hosts.keys.sorted() {
            let host = topology.host(named: name)
            let desired = host.map(situation.desired) ?? DesiredHost()
            let ofDaemons = (host?.daemons ?? []).flatMap { ManagedService($0).units }
            let services = desired.units.filter { !ofDaemons.contains($0) }.map(ManagedService.init)
            on(name) { planner in
                for unit in ManagedService.optionalUnits where !desired.units.contains(unit) {
                    planner.stop(ManagedService(unit: unit))
                }
                planner.configure(services, as: desired)
                for service in services {
                    planner.start(service, interrupts: planner.needsRestart(service))
                    planner.reload(service)
                }
            }
        }
    }

    // MARK: Membership

    private mutating func startControllers(_ controllers: [HostedDaemon]) {
        stage = .start
        let isBootstrap = situation.isBootstrap
        for hosted in controllers {
            let service = ManagedService(hosted.daemon)
            // An interrupted bootstrap has no quorum to protect, and may be waiting for other peers.
            on(hosted.host.name) { $0.start(service, interrupts: isBootstrap) }
        }
        if isBootstrap {
            add(.awaitControllers)
            // The cluster's ID must be stored before any node depends on it.
            latest.serial += 1
            record(latest)
            stage = .start
        }
        awaitConnection(of: controllers)
    }

    private mutating func join(_ daemons: [HostedDaemon]) {
        let wanted = daemons.filter { !situation.isStoppedForMaintenance($0) }
        enrollAndStart(wanted)
        awaitConnection(of: wanted)
        for hosted in wanted where hosted.daemon.role == .node {
            guard let node = cluster.node(hosted.daemon.name), let member = hosted.member,
                !situation.hasLostData(hosted)
            else { continue }
            let isSpare = hosted.daemon.isSpare
            if member.phase == .leaving { add(.recommission(node.name)) }
            let wasSpare = member.isSpare && !(member.phase == .leaving && node.replicas == 0)
            if isSpare != wasSpare, isSpare != node.isSpare { add(.setSpare(node.name, isSpare)) }
        }
    }

    private mutating func enrollAndStart(_ daemons: [HostedDaemon]) {
        for hosted in daemons where situation.needsToken(hosted) {
            add(.issueToken(hosted.daemon, on: hosted.host.name))
        }
        for hosted in daemons {
            let service = ManagedService(hosted.daemon)
            // A daemon that has not joined may be kept out by its old settings, and later steps need it.
            let isStuck =
                !cluster.isConnected(hosted.daemon) && hosted.member?.phase != .joined
                && hosts[hosted.host.name]?.needsRestart(service) == true
            let interrupts = situation.needsToken(hosted) || isStuck
            on(hosted.host.name) { $0.start(service, interrupts: interrupts) }
        }
    }

    private mutating func awaitConnection(of daemons: [HostedDaemon]) {
        let absent = daemons.filter {
            let service = ManagedService($0.daemon)
            // Its new settings may be what lets it connect, and the rolling restart waits for it anyway.
            if hosts[$0.host.name]?.needsRestart(service) == true { return false }
            return !cluster.isConnected($0.daemon) || !service.isActive(on: $0.facts)
        }
        if !absent.isEmpty { add(.awaitDaemons(absent.map(\.daemon))) }
    }

    private mutating func removeLostControllers() {
        stage = .remove
        for controller in situation.leavingControllers where !controller.isReachable {
            removeController(controller.name)
        }
        let wiped = situation.newControllers.filter(situation.hasLostData)
        for hosted in wiped { removeController(hosted.daemon.name) }
        var next = latest
        for hosted in wiped { next.put(.init(hosted.daemon, on: hosted.host, .joining)) }
        record(next)
    }

    private mutating func changeControllers() {
        stage = .controllers
        var leaving = situation.leavingControllers.filter(\.isReachable).map(\.name)[...]
        let new = situation.newControllers
        var count = situation.daemons(.controller).count - new.count + leaving.count
        // One at a time, so that none dials a peer that has no certificate yet.
        for hosted in new {
            enrollAndStart([hosted])
            if count >= Self.controllersMax, let name = leaving.popFirst() {
                removeController(name)
                count -= 1
            }
            let address = hosted.host.address(of: hosted.daemon).description
            if !hosted.daemon.usesEtcd {
                add(.addController(name: hosted.daemon.name, address: address))
            }
            count += 1
        }
        if !new.isEmpty { add(.awaitDaemons(new.map(\.daemon))) }
        for name in leaving { removeController(name) }
    }

    /// Plans the removal of a controller from the cluster. With etcd no step is needed, because it leaves by stopping.
    private mutating func removeController(_ name: String) {
        guard !situation.daemons.contains(where: \.daemon.usesEtcd) else { return }
        add(.remove(.controller, name: name))
    }

    private mutating func removeNodes() {
        stage = .remove
        let names = situation.leavingNodes
        if !names.isEmpty { add(.decommission(names)) }
        for member in situation.leaving where member.role == .node {
            on(member.host) { $0.stop(ManagedService(member.daemon)) }
        }
        for name in names { add(.remove(.node, name: name)) }
    }

    /// Plans to stop the controllers or routers (`role`) that the topology no longer has, and to revoke their
    /// certificates if the cluster requires authentication. Routers are also removed from the cluster.
    private mutating func retire(_ role: DaemonRole) {
        stage = .remove
        for member in situation.leaving where member.role == role {
            on(member.host) { $0.stop(ManagedService(member.daemon)) }
            if cluster.requiresAuthentication { add(.revoke(role, name: member.name)) }
            if role == .router { add(.remove(.router, name: member.name)) }
        }
    }

    // MARK: The cluster

    /// Plans a test of the backup destination if access to it changes, and a check of the source of a pending restore.
    /// Both need the packages and the service user, and must pass before a daemon uses the backup.
    private mutating func inspectBackups() {
        stage = .validate
        if situation.changesBackupAccess, let backup = topology.backup {
            add(.probeBackup(backup.destination))
            plan.establishedBackupHosts = situation.establishedBackupHosts
        }
        if let restore = situation.pendingRestore {
            add(.checkRestoreSource(restore.source.description))
        }
    }

    /// Plans the pending restore from backup, if there is one, and returns the nodes that it starts for that. Routers
    /// start afterwards: a client of the lost cluster could otherwise log in and write before its tables are back.
    private mutating func restoreSite(with daemons: [HostedDaemon]) -> [Topology.Daemon] {
        guard let restore = situation.pendingRestore else { return [] }
        // Before the nodes enroll, so that they need no second certificate.
        if restore.hasRootSecret { add(.restoreAuthority) }
        let nodes = daemons.filter { $0.daemon.role == .node }
        join(nodes)
        stage = .cluster
        add(.restore(from: restore.source.description))
        configureCluster()
        var next = latest
        next.restore?.isComplete = true
        record(next)
        stage = .start
        return nodes.map(\.daemon)
    }

    private mutating func configureCluster() {
        stage = .cluster
        var wanted = topology.clusterSettings
        if plan.completesCreation {
            wanted["cluster.name"] = wanted["cluster.name"] ?? topology.name
        }
        // A restore brings the lost cluster's settings and users, which have not been observed.
        let isRestored = situation.pendingRestore != nil
        let current = isRestored ? [:] : cluster.settings
        let changes = Set(situation.inventory.settings + wanted.keys).sorted()
            .map { SettingChange(name: $0, old: current[$0], new: wanted[$0]) }
            .filter { change in
                guard let old = change.old, let new = change.new else {
                    return change.old != change.new
                }
                return !SettingsCatalog.isSameRuntimeValue(change.name, old, new)
            }
        if !changes.isEmpty { add(.set(changes)) }
        let admin = situation.options.admin
        let lacksAdmin = !cluster.hasAdmin && !cluster.users.contains(admin)
        if cluster.requiresAuthentication, lacksAdmin || isRestored {
            add(.createAdmin(admin, unlessRestored: isRestored))
        }
    }

    private mutating func finish() {
        stage = .remove
        for name in hosts.keys.sorted() {
            let host = topology.host(named: name)
            let desired = host.map(situation.desired) ?? DesiredHost()
            on(name) { $0.removeFiles(notIn: desired) }
            guard host == nil else { continue }
            plan.steps.append(
                .init(stage: stage, action: .host(name, .setState(Inventory.stateKey, nil))))
        }
        let closing = situation.closingInventory(after: opening)
        if let destination = closing.backup, destination != latest.backup {
            stage = .cluster
            add(.backUp(to: destination))
        }
        record(closing)
    }

    /// Plans to mark the daemons as `joined` in the inventory. Later runs then treat empty directories as lost data,
    /// even if a later step of this run keeps failing.
    private mutating func recordJoined(_ daemons: [HostedDaemon]) {
        var next = latest
        for hosted in daemons { next.markJoined(hosted.daemon) }
        record(next)
    }

    private mutating func record(_ inventory: Inventory) {
        stage = .record
        var next = inventory
        next.serial = latest.serial
        if next != latest { next.serial += 1 }
        latest = next
        let outdated = situation.reachable.map(\.name).filter { recorded[$0] != next }
        for name in outdated { recorded[name] = next }
        if !outdated.isEmpty { add(.record(next, on: outdated)) }
    }

    private mutating func add(_ action: ClusterAction) {
        plan.steps.append(ApplyStep(stage: stage, action: .cluster(action)))
    }

    /// Plans actions on one host, unless it is unreachable.
    private mutating func on(_ name: String, _ body: (inout HostPlanner) -> Void) {
        guard var host = hosts[name] else { return }
        body(&host)
        for action in host.takeActions() {
            plan.steps.append(ApplyStep(stage: stage, action: .host(name, action)))
        }
        hosts[name] = host
    }
}
