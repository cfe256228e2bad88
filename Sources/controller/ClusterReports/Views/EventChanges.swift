// The difference between a point in time and now, replayed from the event log: no earlier state is stored.

import AdminAPI
import ControllerCore
import KVBase

struct EventChanges {
    enum Item: Hashable {
        case setting(String)
        case node(NodeID)
        case weight(NodeID)
        case maintenance(NodeID)
        /// Whether a shard boundary exists at the key where this shard begins.
        case cut(ShardID)
        /// The group that serves a shard.
        case owner(ShardID)
        case replica(GroupID, NodeID)
        case quorumRecovery(GroupID)
    }

    /// An item's value at `since` (`then`) and now. An empty value means that the object does not exist.
    struct Change {
        var then: String
        var now: String
        /// When the value last changed, or nil if that was before `since`.
        var at: UInt64?
    }

    struct Cut: Hashable {
        /// The name of the split shard's table.
        var table: String
        var key: String
    }

    private let since: UInt64
    /// The value of each item at `since` and now. No result depends on the order of this or the other dictionaries.
    private var changes: [Item: Change] = [:]
    private(set) var cuts: [ShardID: Cut] = [:]
    /// The shards that were merged away after `since`, by the split point at which they began.
    private var merged: [Cut: ShardID] = [:]
    /// The names of nodes that were removed.
    private(set) var names: [NodeID: String] = [:]

    /// Replays `decisions` to find what has changed after `since`, which is in Unix milliseconds.
    init(_ decisions: some Sequence<Decision>, since: UInt64) {
        self.since = since
        for decision in decisions where decision.kind == .decision || decision.kind == .daemon {
            apply(decision)
        }
    }

    /// The items whose current value differs from their value at `since`.
    var net: [Item: Change] { changes.filter { $0.value.then != $0.value.now } }

    /// Records that `item` changed to `after` at time `at`. `before` is used only for the item's first event, because
    /// events can repeat: each new controller reports a down node again.
    private mutating func record(_ item: Item, from before: String, to after: String, at: UInt64) {
        var change = changes[item] ?? Change(then: before, now: before)
        if at < since, change.at == nil {
            change.then = after
        } else if change.now != after {
            change.at = at
        }
        change.now = after
        changes[item] = change
    }

    private mutating func apply(_ decision: Decision) {
        let (at, group) = (decision.at, "\(decision.group)")
        let node = decision.nodes.first ?? .none
        switch decision.event {
        case .settingChanged(let name, let from, let to, _):
            record(.setting(name), from: from, to: to, at: at)
        case .nodeAdmitted(_, _, _, let isNew):
            record(.node(node), from: isNew ? "" : "up", to: "up", at: at)
        case .nodeDown: record(.node(node), from: "up", to: "down", at: at)
        case .nodeUp: record(.node(node), from: "up", to: "up", at: at)
        case .nodeRemoved(let name, _):
            names[node] = name
            // Only a node that is down can be removed.
            record(.node(node), from: "down", to: "", at: at)
        case .maintenanceStarted: record(.maintenance(node), from: "no", to: "yes", at: at)
        case .maintenanceEnded: record(.maintenance(node), from: "yes", to: "no", at: at)
        case .weightChanged(_, let from, let to):
            record(.weight(node), from: "\(from)", to: "\(to)", at: at)
        case .replicaReplaced(let id, _, _) where decision.nodes.count == 2:
            record(.replica(id, node), from: "there", to: "", at: at)
            record(.replica(id, decision.nodes[1]), from: "", to: "there", at: at)
        case .replicaAdded(let id, _): record(.replica(id, node), from: "", to: "there", at: at)
        case .quorumRecovered(let id, let left, let wanted, let isQuorumTable) where at >= since:
            let members = isQuorumTable ? "owners" : "replicas"
            record(.quorumRecovery(id), from: "", to: "\(left) of \(wanted) \(members)", at: at)
        case .shardHandedOver(let shard, let from, let to, _, let isRollback):
            // The rollback may be all that the log has of a move.
            record(.owner(shard), from: "\(isRollback ? to : from)", to: "\(to)", at: at)
        case .shardsMerged(_, let shard, let key):
            let cut = Cut(table: decision.table, key: key)
            cuts[shard] = cut
            if at >= since { merged[cut] = shard }
            record(.cut(shard), from: "there", to: "", at: at)
            if changes[.owner(shard)] == nil {
                record(.owner(shard), from: group, to: group, at: at)
            }
        case .shardSplit(_, let shard, let key):
            let cut = Cut(table: decision.table, key: key)
            cuts[shard] = cut
            // A split at the key of an earlier merge recreates the same shard under a new ID.
            if let former = merged.removeValue(forKey: cut) {
                changes[.cut(shard)] = changes.removeValue(forKey: .cut(former))
                changes[.owner(shard)] = changes.removeValue(forKey: .owner(former))
            }
            record(.cut(shard), from: "", to: "there", at: at)
            record(.owner(shard), from: group, to: group, at: at)
        default: break
        }
    }
}

/// The tables created and dropped since some time, derived from the commands in the audit log and from restores in the
/// event log.
struct TableChanges {
    struct Change {
        /// Whether the table existed at the start of the period. It is nil if that is unknown, as after a
        /// create-if-missing request.
        var wasThere: Bool?
        var isDropped = false
        var at: UInt64
    }

    /// The change of each table, by name.
    private(set) var changes: [String: Change] = [:]

    /// Finds the tables created or dropped after `since`. `isWhole` means that `commands` is the cluster's entire
    /// history.
    init(
        _ commands: [AuditedCommandView], _ decisions: some Sequence<Decision>, since: UInt64,
        isWhole: Bool
    ) {
        var events: [(at: UInt64, name: String, isDrop: Bool, isSure: Bool)] = []
        for command in commands
        where ["table.create", "table.grow", "table.drop"].contains(command.verb) {
            let arguments = Bytes(command.arguments.utf8)[...]
            let isDone = command.knownOutcome == .done || FrozenText.isStillRunning(command.text)
            guard isDone || command.knownOutcome == .unknown, let name = Self.name(in: arguments)
            else { continue }
            let isLax =
                command.verb == "table.grow"
                || arguments.firstIndex(ofBytes: Bytes("\"ifMissing\":true".utf8)) != nil
            events.append((command.at, name, command.verb == "table.drop", isDone && !isLax))
        }
        for decision in decisions where decision.operation != .none && decision.shard == .none {
            guard case .tableRestored(let name) = decision.event else { continue }
            events.append((decision.at, name, false, true))
        }
        // For look-up only.
        var wereThere: [String: Bool] = [:]
        for event in events.sorted(by: { $0.at < $1.at }) {
            guard event.at >= since else {
                wereThere[event.name] = !event.isDrop
                continue
            }
            let known: Bool? = event.isSure ? event.isDrop : wereThere[event.name]
            let assumed: Bool? = isWhole ? false : nil
            var change =
                changes[event.name] ?? Change(wasThere: known ?? assumed, at: event.at)
            if event.isDrop || event.isSure { change.at = event.at }
            if event.isDrop, event.isSure { change.isDropped = true }
            changes[event.name] = change
        }
    }

    /// Extracts the argument `name` from a command's JSON arguments, or returns nil if it is missing or cut off. It
    /// uses no JSON decoder, because long arguments are stored truncated. Names are printable ASCII, so a backslash
    /// only ever escapes the next character.
    private static func name(in arguments: ArraySlice<UInt8>) -> String? {
        let field = Bytes("\"name\":\"".utf8)
        guard let index = arguments.firstIndex(ofBytes: field) else { return nil }
        var (rest, name) = (arguments[(index + field.count)...], Bytes())
        while let byte = rest.popFirst() {
            if byte == UInt8(ascii: "\"") { return String(decoding: name, as: UTF8.self) }
            name.append(byte == UInt8(ascii: "\\") ? rest.popFirst() ?? byte : byte)
        }
        return nil
    }
}
