// Applies a schedule of incidents to the nodes of a testbed.

import FleetCore
import KVBase

struct Faults {
    private struct Active {
        var incident: Incident
        var node: Int
        var changesAt: Int
        var isLinkDown = false
    }

    /// The share of its node's traffic that a slow link carries.
    private static let slowPercent: UInt64 = 25
    private static let flapDownSeconds = 2..<9
    private static let flapUpSeconds = 20..<90

    private let bed: Testbed
    private let trace: ((String) -> Void)?
    private var upcoming: ArraySlice<Incident>
    private var active: [Active] = []
    private var draw: SeededRandom
    /// By node. A machine that is gone for good stays here. For look-up only.
    private(set) var kinds: [Int: Incident.Kind] = [:]
    /// When a node or link last recovered, or a spare arrived.
    private(set) var recoveredAt: Int?

    init(_ schedule: [Incident], bed: Testbed, seed: UInt64, trace: ((String) -> Void)?) {
        self.bed = bed
        self.trace = trace
        upcoming = schedule[...]
        draw = SeededRandom(seed: seed)
    }

    var nextChange: Int { active.map(\.changesAt).reduce(upcoming.first?.start ?? .max, min) }

    /// Applies the changes that are due, and returns the incidents that have begun, with their nodes.
    mutating func apply() throws(DatabaseError) -> [(incident: Incident, node: Int)] {
        var begun: [(incident: Incident, node: Int)] = []
        while let incident = upcoming.first, incident.start <= bed.second {
            upcoming.removeFirst()
            let holders = bed.fleet.nodes.indices.filter {
                kinds[$0] == nil && !bed.fleet.nodes[$0].replicas.isEmpty
            }
            guard !holders.isEmpty else { continue }
            let node = holders[draw.number(in: holders.indices)]
            begin(incident, on: node)
            begun.append((incident, node))
        }
        for index in active.indices.reversed() where active[index].changesAt <= bed.second {
            if bed.second < active[index].incident.end {
                flap(index)
            } else {
                try end(active.remove(at: index))
            }
        }
        return begun
    }

    private mutating func begin(_ incident: Incident, on node: Int) {
        trace?(
            "\(bed.second) s: INCIDENT \(incident.kind) of node-\(node), for \(incident.seconds) s")
        kinds[node] = incident.kind
        let changesAt = incident.kind == .flappingLink ? incident.start : incident.end
        active.append(Active(incident: incident, node: node, changesAt: changesAt))
        switch incident.kind {
        case .reboot: bed.fleet.shutDown(node)
        case .crash: bed.fleet.kill(node)
        case .deadNode: bed.fleet.powerOff(node)
        case .deadDisk: bed.fleet.failDisks(node)
        case .slowLink: bed.fleet.model.setLink(of: node, percent: Self.slowPercent)
        case .flappingLink: break
        }
    }

    private mutating func flap(_ index: Int) {
        active[index].isLinkDown.toggle()
        let fault = active[index]
        bed.fleet.setCutOff(fault.node, fault.isLinkDown)
        let seconds = draw.number(in: fault.isLinkDown ? Self.flapDownSeconds : Self.flapUpSeconds)
        active[index].changesAt = min(bed.second + seconds, fault.incident.end)
    }

    private mutating func end(_ fault: Active) throws(DatabaseError) {
        trace?("\(bed.second) s: END of the \(fault.incident.kind) of node-\(fault.node)")
        recoveredAt = bed.second
        if !fault.incident.kind.isPermanent { kinds[fault.node] = nil }
        switch fault.incident.kind {
        case .reboot, .crash: bed.fleet.restart(fault.node)
        case .deadNode, .deadDisk:
            bed.fleet.kill(fault.node)
            try bed.addNodes(1, areSpares: true)
        case .slowLink: bed.fleet.model.setLink(of: fault.node, percent: 100)
        case .flappingLink: bed.fleet.setCutOff(fault.node, false)
        }
    }
}
