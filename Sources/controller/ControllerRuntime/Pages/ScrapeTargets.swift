// What Prometheus is to watch, as its `http_sd_configs` ask for it. Every controller tells it, whether it acts or not: a
// target that none names any more is not watched, and nobody hears that it is down.

import ControllerCore
import EventLoop
import KVBase
import MetadataCore
import ShardCore
import WireProtocol

struct ScrapeTarget: Hashable, Encodable {
    /// As kvctl calls it.
    var name: String
    /// Of its metrics.
    var address: String
    var zone = ""

    enum CodingKeys: CodingKey { case targets, labels }

    func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode([address], forKey: .targets)
        // For who relabels; Prometheus drops it otherwise.
        let zone = zone.isEmpty ? [:] : ["__meta_rangekeeper_zone": zone]
        try container.encode(["instance": name].merging(zone) { $1 }, forKey: .labels)
    }
}

extension ScrapeTarget {
    /// `seen` adds routers that no active controller has stored yet. Of those that share a name,
    /// all but the first get their address appended, or their series would collide.
    static func routers(stored: [RouterIdentity], seen: [RouterIdentity]) -> [ScrapeTarget] {
        let known = Set(stored.map(\.name))
        let all = Set(stored + seen.filter { !known.contains($0.name) })
        var taken: Set<String> = []
        return all.filter { !$0.admin.isEmpty }.sorted().map {
            ScrapeTarget(
                name: taken.insert($0.name).inserted ? $0.name : "\($0.name)@\($0.admin)",
                address: $0.admin)
        }
    }
}

/// Daemons that are known while they are connected.
struct TargetMemory {
    private static let length = Nanoseconds.seconds(86_400)

    private var seen: [String: (target: ScrapeTarget, at: Instant)] = [:]

    mutating func note(_ targets: [ScrapeTarget], now: Instant) {
        for target in targets where !target.address.isEmpty { seen[target.name] = (target, now) }
        seen = seen.filter { now - $0.value.at <= Self.length }
    }

    /// In order of their names.
    var targets: [ScrapeTarget] { seen.values.map(\.target).sorted { $0.name < $1.name } }
}

extension ControllerServer {
    /// Also before the first time: by then all that run are connected.
    static let targetsInterval = Nanoseconds.seconds(5)

    func publishTargets() {
        guard let state = home.state else { return }
        let nodes = state.range(prefix: Security.nodePrefix).compactMap { record in
            try? ByteReader.decode(record.value) { (reader) throws(DatabaseError) in
                try Node(from: &reader)
            }
        }
        // Below format version 6 nothing is stored, so each controller goes by what it remembers.
        let seen = rise.level >= .routerMembers ? routers : levels.routers.values.map(\.hello)
        let routerTargets = ScrapeTarget.routers(
            stored: state.range(prefix: RouterMember.keyPrefix).compactMap {
                try? RouterMember(decoding: $0.value).identity
            }, seen: seen.map(RouterIdentity.init))
        let members = controllerViews()
        controllerTargets.note(
            members.map { ScrapeTarget(name: $0.name, address: $0.admin) }, now: loop.now)
        pages.publish(targets: [
            // The name of one that was wiped went to another node.
            "kvnode": nodes.filter { !$0.name.contains("~") && !$0.adminAddress.isEmpty }.map {
                ScrapeTarget(name: $0.name, address: $0.adminAddress, zone: $0.zone)
            },
            "kvrouter": routerTargets,
            "kvcontrollerd": controllerTargets.targets.filter { target in
                members.contains { $0.name == target.name }
            },
        ])
    }
}
