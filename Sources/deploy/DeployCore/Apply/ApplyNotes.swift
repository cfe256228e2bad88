// What the operator should know about a plan, although it does not prevent it.

enum ApplyNotes {
    static func notes(in situation: ApplySituation) -> [ApplyRemark] {
        var notes = situation.unreachable.map {
            ApplyRemark(
                .unreachable, host: $0.name,
                "it is skipped, and rolling restarts are postponed until it is reachable")
        }
        notes += nodes(situation) + removals(situation)
        notes += LayoutChecks.notes(situation.topology)
        if situation.cluster.requiresAuthentication != situation.topology.isSecure {
            notes.append(
                ApplyRemark(
                    .securityMode,
                    "the cluster's authentication mode differs from the file's, which applies only to "
                        + "a new cluster; see: kvctl security status"))
        }
        // Without a Prometheus in the file, the cluster may have its own, so that is mentioned only once.
        if situation.isBootstrap || situation.topology.prometheus != nil {
            notes += [situation.topology.alertingNote].compactMap(\.self)
        }
        return notes
    }

    private static func nodes(_ situation: ApplySituation) -> [ApplyRemark] {
        let known = situation.topology.daemons(.node).map(\.daemon.name) + situation.leavingNodes
        var notes = situation.cluster.nodes.filter { !known.contains($0.name) }.map {
            ApplyRemark(.unmanaged, "the node \($0.name) is not in the file, and is left as it is")
        }
        let count = situation.topology.daemons(.node).count { !$0.daemon.isSpare } + notes.count
        let needed = min(
            situation.topology.controllerHosts.first?.controller?.setting("replicas.default")
                .flatMap { Int($0) } ?? 3,
            situation.topology.clusterSettings["replicas.min"].flatMap { Int($0) } ?? .max)
        if situation.cluster.replicasMax == 0, count < needed {
            notes.append(
                ApplyRemark(
                    .tooFewNodes,
                    "the cluster serves nothing until it has \(needed) nodes; add hosts, or set "
                        + "replicas.default to 1 under settings.controller"))
        }
        for hosted in situation.daemons(.node) {
            guard let node = situation.cluster.node(hosted.daemon.name) else { continue }
            if situation.isStoppedForMaintenance(hosted) {
                notes.append(
                    ApplyRemark(
                        .maintenance, host: hosted.host.name,
                        "\(node.name) is in maintenance, and stays stopped"))
            }
            if hosted.daemon.isSpare, hosted.member?.isSpare != false, node.replicas > 0 {
                notes.append(
                    ApplyRemark(
                        .spareInUse, host: hosted.host.name,
                        "the spare \(node.name) now holds replicas, and keeps them; remove its "
                            + "`spare` from the file, and add another spare"))
            }
        }
        return notes
    }

    private static func removals(_ situation: ApplySituation) -> [ApplyRemark] {
        var notes = situation.inventory.hosts(removedFrom: situation.topology)
            .filter { situation.facts(ofOwn: $0.name) == nil }.map {
                ApplyRemark(
                    .unreachable, host: $0.name,
                    "it is removed without stopping its services; disable them if it returns. Writes "
                        + "to sloppy quorum tables that only this host has are lost")
            }
        for member in situation.leaving where !member.disks.isEmpty {
            let hasSecret = member.role == .controller && situation.cluster.requiresAuthentication
            notes.append(
                ApplyRemark(
                    .dataKept, host: member.host,
                    "the files of \(member.name) stay in \(member.disks.joined(separator: ", "))"
                        + (hasSecret
                            ? "; they and /etc/credstore hold the CA root secret, so erase them "
                                + "afterwards" : "")))
        }
        return notes
    }
}
