// The changes that `apply` refuses, each with the way to make it safely.

import KVBase

struct ApplyGuards {
    private let situation: ApplySituation
    private var refusals: [ApplyRemark] = []

    private init(situation: ApplySituation) { self.situation = situation }

    private var topology: Topology { situation.topology }
    private var cluster: ClusterConfiguration { situation.cluster }

    static func refusals(in situation: ApplySituation, _ parts: ClusterParts) -> [ApplyRemark] {
        var guards = ApplyGuards(situation: situation)
        // A mistaken identity or an outdated file would make the other checks report its consequences.
        guards.checkClusterIdentity()
        if guards.refusals.isEmpty,
            let removal = parts.refusal(allowing: situation.options.removable)
        {
            guards.refusals = [removal]
        }
        if guards.refusals.isEmpty { guards.checkHostNames() }
        if guards.refusals.isEmpty { guards.checkDaemonNames() }
        guard guards.refusals.isEmpty else { return guards.refusals }
        for hosted in situation.daemons { guards.checkData(of: hosted) }
        guards.refusals += situation.restoreRefusals
        guards.refusals += situation.topology.stoppedHostRefusals(among: situation.observed.hosts)
        guards.checkControllers()
        guards.checkReachability()
        guards.checkCapacity()
        guards.checkVersions()
        guards.checkSecrets()
        guards.checkStaysOpen()
        guards.checkBackupChoice()
        if !situation.options.overwritesEdits { guards.checkLocalEdits() }
        return guards.refusals
    }

    private mutating func refuse(_ code: ApplyRemark.Code, _ host: String?, _ text: String) {
        refusals.append(ApplyRemark(code, host: host, text))
    }

    /// Refuses to create a cluster that would lack a backup only because nobody thought of one. A creation that has
    /// already begun may go on.
    private mutating func checkBackupChoice() {
        guard situation.isBootstrap, !situation.inventory.isCreating, topology.backup == nil,
            !topology.declinesBackup
        else { return }
        refuse(
            .noBackup, nil,
            "the file of a new cluster must say where its backup goes: add `backup: /mnt/backups/NAME` "
                + "or `backup: s3://BUCKET/PREFIX`, or `backup: none` to run without one")
    }

    /// Refuses to close daemons that still depend on unauthenticated connections to each other.
    private mutating func checkStaysOpen() {
        guard topology.isSecure, !cluster.requiresAuthentication,
            situation.daemons.contains(where: { $0.daemon.isOpen(on: $0.facts) })
        else { return }
        refuse(
            .securityMode, nil,
            "the cluster is open, and its daemons would refuse each other; keep `security.mode: open` "
                + "until you have run kvctl security accept and kvctl security require")
    }

    private mutating func checkClusterIdentity() {
        refusals += situation.inventory.foreignHosts(
            in: topology, copies: situation.observed.inventories)
    }

    private mutating func checkHostNames() {
        for old in situation.inventory.hosts where topology.host(named: old.name) == nil {
            let hosts = situation.observed.hosts
            let sameMachine = situation.reachable.first {
                hosts[$0.name]?.system.instance == hosts[old.name]?.system.instance
            }
            guard let new = situation.inventory.successor(of: old, topology) ?? sameMachine else {
                continue
            }
            refuse(
                .renamed, new.name,
                "it was deployed as \(old.name), and hosts cannot be renamed; keep that name, or "
                    + "remove the host in one apply and add it in the next")
        }
    }

    private mutating func checkDaemonNames() {
        for hosted in situation.daemons {
            let (host, daemon) = (hosted.host.name, hosted.daemon)
            if let member = hosted.member, member.host != host {
                refuse(
                    .moved, host,
                    "\(daemon.name) runs on \(member.host); give the new \(daemon.role) another name"
                )
            } else if hosted.member == nil,
                let old = situation.leaving.first(where: {
                    $0.host == host && $0.role == daemon.role
                })
            {
                refuse(
                    .renamed, host,
                    "\(old.name) cannot be renamed to \(daemon.name); keep its name, or remove it in "
                        + "one apply and add the new \(daemon.role) in the next")
            }
        }
    }

    private mutating func checkData(of hosted: ApplySituation.HostedDaemon) {
        let (host, daemon) = (hosted.host.name, hosted.daemon)
        let paths = daemon.disks.joined(separator: ", ")
        let isRejoining = situation.options.rejoining.contains(host)
        var used = hosted.member.flatMap { $0.phase == .joined ? $0.disks : nil } ?? []
        if daemon.role == .node, let disks = cluster.node(daemon.name)?.disks, !disks.isEmpty {
            used = disks
        }
        let isLost = situation.hasLostData(hosted)
        // Replicas refer to their disk by its position.
        if !daemon.disks.starts(with: used), !(isLost && isRejoining) {
            refuse(
                .diskRemoved, host,
                "\(daemon.name) has its data in \(used.joined(separator: ", ")), and disks can only be "
                    + "appended; to drop or reorder them, remove the \(daemon.role) in one apply and "
                    + "add it in the next")
        } else if isLost, cluster.isConnected(daemon) {
            refuse(
                .moved, host,
                "\(daemon.name) is running, but not on this machine; check the address, or add the "
                    + "machine under a new name")
        } else if isLost, !isRejoining {
            refuse(
                .dataMissing, host,
                "the data of \(daemon.name) is missing from \(paths); check the mounts, or if it is "
                    + "lost, rebuild it from the other hosts with --rejoin \(host)")
        } else if situation.hasStaleData(hosted) {
            let remedy =
                StaleDirectories.canSetAside(hosted)
                ? "set the data aside with --rejoin \(host)"
                : "stop \(daemon.unit) and move the contents away"
            refuse(
                .staleData, host,
                "\(daemon.name) is not in the cluster, but there is data in \(paths), as after a "
                    + "removal; a \(daemon.role) can only join empty, so \(remedy)")
        }
    }

    private mutating func checkControllers() {
        let wanted = topology.daemons(.controller)
        if situation.isSilent, wanted.count == situation.daemons(.controller).count,
            !situation.daemons(.controller).contains(where: {
                $0.daemon.usesEtcd || $0.facts.hasData(of: $0.daemon)
            })
        {
            refuse(
                .controllers, nil,
                "these hosts have been part of a cluster, but no controller in the file has its "
                    + "metadata; keep one of the current controllers, check controller-data and the mounts, or restore the "
                    + "metadata (Runbooks/restore.md)")
        }
        for current in cluster.controllers {
            if let (host, daemon) = wanted.first(where: { $0.daemon.name == current.name }) {
                guard !daemon.usesEtcd, let old = try? SocketAddress.parse(current.address),
                    old.reached(at: host.address) != host.address(of: daemon)
                else { continue }
                refuse(
                    .addressChanged, host.name,
                    "\(current.name) is a member at \(current.address), and cannot change its address; "
                        + "move the controller to another host first")
            } else if !situation.leavingControllers.contains(current) {
                refuse(
                    .controllers, nil,
                    "the controller \(current.name) is not in the file; add its host, or run: "
                        + Shell.kvctl("controller remove", current.name))
            }
        }
        if situation.newControllers.count == wanted.count {
            refuse(
                .controllers, nil,
                "the file replaces all controllers at once; keep one of them until the next apply")
        }
    }

    private mutating func checkReachability() {
        for host in situation.unreachable {
            if situation.isBootstrap, host.controller != nil {
                refuse(.unreachable, host.name, "creating a cluster needs all controller hosts")
            } else if situation.observed.cluster != nil,
                situation.changesControllers || !situation.leaving.isEmpty
                    || host.controller.map({ !$0.usesEtcd && !cluster.contains($0) }) == true
            {
                refuse(
                    .unreachable, host.name,
                    "removing daemons or changing controllers needs all hosts in the file; if this "
                        + "one is lost, remove it from the file")
            }
        }
    }

    private mutating func checkCapacity() {
        let leaving = situation.leavingNodes
        let remaining = Set(
            topology.daemons(.node).map(\.daemon.name)
                + cluster.nodes.filter { $0.isUp && !leaving.contains($0.name) }.map(\.name))
        guard !leaving.isEmpty, remaining.count < cluster.replicasMax else { return }
        refuse(
            .tooFewNodes, nil,
            "cannot remove \(leaving.joined(separator: ", ")): groups need \(cluster.replicasMax) "
                + "nodes, and \(remaining.count) would remain; add a host to the file")
    }

    private mutating func checkVersions() {
        // The hosts' kvctl issues the join tokens, and must know the current names of its commands.
        if situation.isBootstrap, situation.observed.build.formatVersion == nil {
            refuse(
                .version, nil,
                "this kvctl cannot create a cluster of version \(situation.observed.build.version); use newer packages"
            )
        }
        for host in situation.reachable {
            let build = situation.observed.build
            guard let facts = situation.observed.hosts[host.name],
                let version =
                    (PackageBuild(installedOn: facts).map { [$0] }
                    ?? PackageBuild.packageNames.compactMap {
                        facts.packages[$0].flatMap { PackageBuild(version: $0) }
                    }).first(where: { !build.matches($0) }),
                situation.daemons.contains(where: {
                    $0.host.name == host.name
                        && ($0.facts.hasData(of: $0.daemon) || cluster.contains($0.daemon))
                })
            else { continue }
            refuse(
                .version, host.name,
                "it has version \(version), and the file asks for \(build); "
                    + "correct the file, or first run: \(topology.commands.line("upgrade"))")
        }
    }

    private mutating func checkSecrets() {
        if situation.observed.dropsBackupKey {
            refuse(
                .backupKey, nil,
                "the backup key lacks a key that the hosts have, so existing backups would become "
                    + "unreadable; keep the old lines, or first delete them in /etc/credstore on every host"
            )
        }
        let digests = situation.daemons(.controller).compactMap {
            $0.facts.files[ApplyPlanner.rootSecretPath]?.digest
        }
        if situation.isBootstrap, Set(digests).count > 1 {
            refuse(
                .rootSecret, nil,
                "the controller hosts have different CA root secrets in "
                    + "\(ApplyPlanner.rootSecretPath); move away those of former clusters")
        }
    }

    private mutating func checkLocalEdits() {
        for host in situation.reachable {
            for file in situation.desired(host).files {
                guard let found = situation.observed.hosts[host.name]?.files[file.path],
                    [.edited, .unmanaged].contains(found.origin),
                    found.text.map(file.isEquivalent) != true
                else { continue }
                var refusal = ApplyRemark(
                    .localEdit, host: host.name,
                    "\(file.path) has local edits; put them into the topology file, or discard them "
                        + "with --overwrite")
                refusal.details = file.difference(from: found)
                refusals.append(refusal)
            }
        }
    }
}
