// The targets for Prometheus's `http_sd_configs`. Standbys serve them too: a target that no controller lists is not
// scraped, so no alert would report it as down.

import AdminAPI
import ControllerCore
import KVBase
import MetadataCore
import ShardCore
import WireProtocol

struct ScrapeTarget: Hashable, Encodable {
    /// The daemon's name, as kvctl shows it.
    var name: String
    /// The address that serves its metrics.
    var address: String
    var zone = ""

    enum CodingKeys: CodingKey { case targets, labels }

    func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode([address], forKey: .targets)
        // The label is available for relabelling; Prometheus drops it otherwise.
        let zone = zone.isEmpty ? [:] : ["__meta_rangekeeper_zone": zone]
        try container.encode(["instance": name].merging(zone) { $1 }, forKey: .labels)
    }
}

extension ScrapeTarget {
    /// Returns the scrape targets of the routers that are `stored` in the metadata, plus any router in `seen` whose
    /// name is not stored yet. If routers share a name, all but the first get their address appended to it, or their
    /// series would collide.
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

/// Remembers scrape targets for a day after they were last seen, for daemons whose address is known only while they are
/// connected.
struct RecentTargets {
    private static let length = Nanoseconds.seconds(86_400)

    private var seen: [String: (target: ScrapeTarget, at: Instant)] = [:]

    mutating func record(_ targets: [ScrapeTarget], now: Instant) {
        for target in targets where !target.address.isEmpty { seen[target.name] = (target, now) }
        seen = seen.filter { now - $0.value.at <= Self.length }
    }

    /// The remembered targets, sorted by name.
    var targets: [ScrapeTarget] { seen.values.map(\.target).sorted { $0.name < $1.name } }
}

/// Builds the lists of targets from this controller's copy of the metadata.
struct ScrapeTargetFinder {
    /// The time between two updates of the scrape targets. The first update waits this long too, so that all running
    /// daemons have connected.
    static let interval = Nanoseconds.seconds(5)

    private var controllers = RecentTargets()

    /// Returns the scrape targets by Prometheus job name. `routers` are listed in addition to the routers stored in
    /// `state`.
    mutating func targets(
        in state: RevisionedState, routers: [Hello], controllers members: [ControllerView],
        now: Instant
    ) -> [String: [ScrapeTarget]] {
        let nodes = state.range(prefix: Security.nodePrefix).compactMap { record in
            try? ByteReader.decode(record.value) { (reader) throws(DatabaseError) in
                try Node(from: &reader)
            }
        }
        let routerTargets = ScrapeTarget.routers(
            stored: state.range(prefix: RouterMember.keyPrefix).compactMap {
                try? RouterMember(decoding: $0.value).identity
            }, seen: routers.map(RouterIdentity.init))
        controllers.record(members.map { ScrapeTarget(name: $0.name, address: $0.admin) }, now: now)
        return [
            // A name with a tilde belongs to a wiped node, whose original name another node has taken.
            "kvnode": nodes.filter { !$0.name.contains("~") && !$0.adminAddress.isEmpty }.map {
                ScrapeTarget(name: $0.name, address: $0.adminAddress, zone: $0.zone)
            },
            "kvrouter": routerTargets,
            "kvcontrollerd": controllers.targets.filter { target in
                members.contains { $0.name == target.name }
            },
        ]
    }
}
