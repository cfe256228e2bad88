// Builds plans, and compares the state that a plan is based on with the current state.

import AdminAPI

extension PlanDocument {
    init<Request: PlannableRequest>(
        request: Request, basis: PlanBasis, madeAt: UInt64, summary: String, grounds: String? = nil,
        warning: String? = nil, steps: [String], pause: String, bytes: UInt64?,
        records: UInt64? = nil, seconds: UInt64?, replacements: [ReplacementView]? = nil,
        groups: [ForecastView] = [], nodes: [ForecastView] = [], skipped: [SkippedView] = []
    ) {
        self.init(
            plan: Self.version, verb: Request.endpoint.verb, arguments: request.arguments,
            basis: basis, madeAt: madeAt, summary: summary, grounds: grounds, warning: warning,
            steps: steps, pause: pause, bytes: Nullable(bytes), records: records,
            seconds: Nullable(seconds), replacements: replacements, groups: groups, nodes: nodes,
            skipped: skipped)
    }
}

extension PlanBasis {
    /// Describes how the plan's shards and groups differ in `now`, their current state. The result is empty if nothing
    /// has changed.
    public func changes(until now: PlanBasis) -> [String] {
        guard cluster == now.cluster else {
            return ["it was made for cluster \(cluster), and this is \(now.cluster)"]
        }
        var changes: [String] = []
        for shard in shards {
            guard let current = now.shards.first(where: { $0.id == shard.id }) else {
                changes.append("shard \(shard.id) no longer exists")
                continue
            }
            if current.table != shard.table {
                changes.append("table \(shard.table) is now named \(current.table)")
            }
            if current.group != shard.group {
                changes.append(
                    "shard \(shard.id) went from group \(shard.group) to group \(current.group)")
            }
            if (current.start, current.end) != (shard.start, shard.end) {
                changes.append(
                    "shard \(shard.id) had the keys \(Self.range(shard)) and has "
                        + Self.range(current))
            } else if current.epoch != shard.epoch {
                changes.append(
                    "shard \(shard.id) had epoch \(shard.epoch) and has \(current.epoch)")
            } else if current.state != shard.state {
                changes.append("shard \(shard.id) was \(shard.state) and is \(current.state)")
            }
        }
        for group in groups {
            guard let current = now.groups.first(where: { $0.id == group.id }) else {
                changes.append("group \(group.id) no longer exists")
                continue
            }
            if current.nodes != group.nodes {
                changes.append(
                    "group \(group.id) was on \(group.nodes.joined(separator: ", ")) and is on "
                        + current.nodes.joined(separator: ", "))
            }
            if current.leader != group.leader {
                changes.append(
                    "group \(group.id) was led by \(group.leader ?? "no node") and is led by "
                        + (current.leader ?? "no node"))
            }
        }
        return changes
    }

    /// Describes how the placements of new replicas in `now`, a plan made just now, differ from the placements in this
    /// plan. The result is empty if they are equal.
    public func choices(otherThanIn now: PlanBasis) -> [String] {
        guard places != now.places else { return [] }
        func words(_ places: [Place]) -> String {
            guard !places.isEmpty else { return "nowhere" }
            return places.map { place in
                (place.group.map { "group \($0) on " } ?? "") + place.node
                    + (place.disk == 0 ? "" : " disk \(place.disk)")
            }.joined(separator: ", ")
        }
        return [
            "new replicas were to be placed on \(words(places)), and now would be on "
                + words(now.places)
        ]
    }

    private static func range(_ shard: ShardState) -> String {
        "\(shard.start.isEmpty ? "(first)" : shard.start) to \(shard.end ?? "(last)")"
    }
}
