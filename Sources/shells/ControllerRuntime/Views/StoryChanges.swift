// How things were at a moment and how they are now, read back from the story: no earlier state is stored. Decisions have
// little but their words, and those of every released version are in the store, so the forms below stay.

import ControllerCore
import KVBase
import ShardCore

/// The words of a kind of decision; `*` stands for anything.
struct Sentence: ExpressibleByStringLiteral, Sendable {
    private let parts: [Bytes]

    /// Precondition: there is a `*`, and no two side by side.
    init(stringLiteral form: String) {
        parts = form.utf8.split(separator: UInt8(ascii: "*"), omittingEmptySubsequences: false)
            .map { Bytes($0) }
    }

    /// What stands for each `*`, the first ones as short as can be; nil when the text is another sentence.
    func read(_ text: ArraySlice<UInt8>) -> [String]? {
        let (first, last) = (parts[0], parts[parts.count - 1])
        guard text.count >= first.count + last.count, text.starts(with: first),
            text.suffix(last.count).elementsEqual(last)
        else { return nil }
        var rest = text.dropFirst(first.count).dropLast(last.count)
        var found: [ArraySlice<UInt8>] = []
        for part in parts.dropFirst().dropLast() {
            guard let place = rest.place(of: part) else { return nil }
            found.append(rest[..<place])
            rest = rest[(place + part.count)...]
        }
        return (found + [rest]).map { String(decoding: $0, as: UTF8.self) }
    }
}

struct StoryChanges {
    enum Thing: Hashable {
        case setting(String)
        case node(NodeID)
        case weight(NodeID)
        case maintenance(NodeID)
        /// The bound at which a shard begins.
        case cut(ShardID)
        /// The group of a shard.
        case owner(ShardID)
        case replica(GroupID, NodeID)
        case revival(GroupID)
    }

    /// Empty values: it is not there.
    struct Change {
        var then: String
        var now: String
        /// When it changed last; nil when that was before the moment.
        var at: UInt64?
    }

    struct Cut: Hashable {
        /// Empty below level 3.
        var table: String
        var key: String
    }

    private let since: UInt64
    /// For look-up only, as the others.
    private var changes: [Thing: Change] = [:]
    private(set) var cuts: [ShardID: Cut] = [:]
    /// Shards that were taken in since the moment.
    private var merged: [Cut: ShardID] = [:]
    /// Of nodes that were forgotten.
    private(set) var names: [NodeID: String] = [:]

    /// `since`: the moment, in milliseconds since 1970.
    init(_ decisions: some Sequence<Decision>, since: UInt64) {
        self.since = since
        for decision in decisions where decision.kind == .decision || decision.kind == .daemon {
            let text = Bytes(decision.text.utf8)[...]
            if decision.operation != .none {
                let head = "operation \(decision.operation)".utf8
                if text.starts(with: head) { readStep(text.dropFirst(head.count), decision) }
            } else if text.starts(with: "refused ".utf8) {
                // It quotes what anybody has said.
                continue
            } else if decision.nodes.count == 1 {
                readNode(text, decision.nodes[0], at: decision.at)
            } else if let parts = Self.setting.read(text) {
                let value = Self.toDefault.read(Bytes(parts[1].utf8)[...])?[0] ?? parts[1]
                note(.setting(parts[0]), from: parts[2], to: value, at: decision.at)
            }
        }
    }

    /// What is not as it was, in no order.
    var net: [Thing: Change] { changes.filter { $0.value.then != $0.value.now } }

    /// `before` counts only where nothing earlier is told: a node is found down anew by each controller.
    private mutating func note(_ thing: Thing, from before: String, to after: String, at: UInt64) {
        var change = changes[thing] ?? Change(then: before, now: before)
        if at < since, change.at == nil {
            change.then = after
        } else if change.now != after {
            change.at = at
        }
        change.now = after
        changes[thing] = change
    }

    // MARK: Settings and nodes

    private static let setting: Sentence = "* is * now, was *: set by the operator"
    private static let toDefault: Sentence = "*, the default"
    private static let weight: Sentence = "the weight of * is * now, was *: set by the operator*"
    private static let forgotten: Sentence = "* (node *) is forgotten: *"
    private static let states: [(Sentence, from: String, to: String)] = [
        ("admitted new node *", "", "up"), ("admitted node *", "up", "up"),
        ("* is down: no heartbeat for *", "up", "down"), ("* sends heartbeats again*", "up", "up"),
    ]
    private static let maintenances: [(Sentence, from: String, to: String)] = [
        ("* is in maintenance for *", "no", "yes"),
        ("the maintenance of * has ended: *", "yes", "no"),
    ]

    private mutating func readNode(_ text: ArraySlice<UInt8>, _ node: NodeID, at: UInt64) {
        if let state = Self.states.first(where: { $0.0.read(text) != nil }) {
            note(.node(node), from: state.from, to: state.to, at: at)
        } else if let state = Self.maintenances.first(where: { $0.0.read(text) != nil }) {
            note(.maintenance(node), from: state.from, to: state.to, at: at)
        } else if let parts = Self.weight.read(text) {
            note(.weight(node), from: parts[2], to: parts[1], at: at)
        } else if let parts = Self.forgotten.read(text) {
            names[node] = parts[0]
            // Only one that does not run can be.
            note(.node(node), from: "down", to: "", at: at)
        }
    }

    // MARK: Operations

    /// A key may have any words: the upper shard is read from the end.
    private static let cutting: [Sentence] = [
        ": shard * was cut at * has the keys from there on",
        " is done: shard * was cut at * has the keys from there on",
        " is cancelled: stopped by the operator; the cut stays: shard * was cut at * has the keys from there on",
    ]
    private static let merge: Sentence =
        " is done: shard * has taken in shard *; to undo*"
    private static let unquotedUndo: Sentence = ": kvctl split * --at * --to none"
    private static let move: Sentence =
        ": group * has taken shard * over from group * with epoch * and copies it*"
    private static let replacement: Sentence = " is done: * has taken over group *"
    private static let addition: Sentence = " is done: group * has a replica on *"
    private static let revival: Sentence = " is done: group * goes on with *, *"

    private mutating func readStep(_ text: ArraySlice<UInt8>, _ decision: Decision) {
        let (at, group, nodes) = (decision.at, decision.group, decision.nodes)
        if decision.shard != .none {
            readShards(text, decision)
        } else if nodes.count == 2, Self.replacement.read(text) != nil {
            note(.replica(group, nodes[0]), from: "there", to: "", at: at)
            note(.replica(group, nodes[1]), from: "", to: "there", at: at)
        } else if nodes.count == 1, Self.addition.read(text) != nil {
            note(.replica(group, nodes[0]), from: "", to: "there", at: at)
        } else if at >= since, let parts = Self.revival.read(text) {
            note(.revival(group), from: "", to: parts[1], at: at)
        }
    }

    /// The former boundary, from the advice that ends a merge. Releases up to 0.3 did not quote it.
    private static func key(inUndo advice: String) -> String? {
        let words = Shell.words(in: advice) ?? []
        // A key that is too long for a command ends the sentence.
        if words.first == "," { return words.last }
        let flags = Array(words.drop { $0 != "--at" })
        if flags.dropFirst(2).starts(with: ["--to", "none"]) { return flags[1] }
        return unquotedUndo.read(Bytes(advice.utf8)[...])?[1]
    }

    private mutating func readShards(_ text: ArraySlice<UInt8>, _ decision: Decision) {
        let (at, group) = (decision.at, "\(decision.group)")
        if let parts = Self.move.read(text) {
            // The way back may be all that is told of a move.
            let source = parts[4].isEmpty ? parts[2] : parts[0]
            note(.owner(decision.shard), from: source, to: parts[0], at: at)
        } else if let parts = Self.merge.read(text), let right = UInt32(parts[1]),
            let key = Self.key(inUndo: parts[2])
        {
            let (shard, cut) = (ShardID(right), Cut(table: decision.table, key: key))
            cuts[shard] = cut
            if at >= since { merged[cut] = shard }
            note(.cut(shard), from: "there", to: "", at: at)
            if changes[.owner(shard)] == nil { note(.owner(shard), from: group, to: group, at: at) }
        } else if let parts = Self.cutting.lazy.compactMap({ $0.read(text) }).first,
            let colon = parts[1].lastIndex(of: ":"),
            let upper = UInt32(parts[1][colon...].dropFirst(": shard ".count))
        {
            let shard = ShardID(upper)
            let cut = Cut(table: decision.table, key: String(parts[1][..<colon]))
            cuts[shard] = cut
            // The same keys under another number.
            if let former = merged.removeValue(forKey: cut) {
                let (bound, owner) = (
                    changes.removeValue(forKey: .cut(former)),
                    changes.removeValue(forKey: .owner(former))
                )
                changes[.cut(shard)] = bound
                changes[.owner(shard)] = owner
            }
            note(.cut(shard), from: "", to: "there", at: at)
            note(.owner(shard), from: group, to: group, at: at)
        }
    }
}

/// Tables that were created and dropped since a moment. Only the audit log has that.
struct TableChanges {
    struct Change {
        /// Nil: it was asked for in case that it was missing, and nothing is told of the time before.
        var wasThere: Bool?
        var isDropped = false
        var at: UInt64
    }

    private static let restored: Sentence = "operation * is done: table * is there: *"

    /// By the names of the tables.
    private(set) var changes: [String: Change] = [:]

    /// `isWhole`: the commands are all that there ever were.
    init(
        _ commands: [AuditedCommandView], _ decisions: some Sequence<Decision>, since: UInt64,
        isWhole: Bool
    ) {
        var events: [(at: UInt64, name: String, isDrop: Bool, isSure: Bool)] = []
        for command in commands
        where ["table.create", "table.grow", "table.drop"].contains(command.verb) {
            let arguments = Bytes(command.arguments.utf8)[...]
            let isDone = command.outcome == "done" || command.text.hasSuffix("goes on without you")
            guard isDone || command.outcome == "unknown", let name = Self.name(in: arguments)
            else { continue }
            let isLax =
                command.verb == "table.grow"
                || arguments.place(of: Bytes("\"ifMissing\":true".utf8)) != nil
            events.append((command.at, name, command.verb == "table.drop", isDone && !isLax))
        }
        for decision in decisions where decision.operation != .none && decision.shard == .none {
            guard let name = Self.restored.read(Bytes(decision.text.utf8)[...])?[1] else {
                continue
            }
            events.append((decision.at, name, false, true))
        }
        // For look-up only.
        var wereThere: [String: Bool] = [:]
        for event in events.sorted(by: { $0.at < $1.at }) {
            guard event.at >= since else {
                wereThere[event.name] = !event.isDrop
                continue
            }
            let told: Bool? = event.isSure ? event.isDrop : wereThere[event.name]
            let unlessTold: Bool? = isWhole ? false : nil
            var change =
                changes[event.name] ?? Change(wasThere: told ?? unlessTold, at: event.at)
            if event.isDrop || event.isSure { change.at = event.at }
            if event.isDrop, event.isSure { change.isDropped = true }
            changes[event.name] = change
        }
    }

    /// Not by a decoder of JSON: of long arguments only the beginning is kept. Names are printable ASCII, so a backslash
    /// only ever stands before what is meant.
    private static func name(in arguments: ArraySlice<UInt8>) -> String? {
        let field = Bytes("\"name\":\"".utf8)
        guard let place = arguments.place(of: field) else { return nil }
        var (rest, name) = (arguments[(place + field.count)...], Bytes())
        while let byte = rest.popFirst() {
            if byte == UInt8(ascii: "\"") { return String(decoding: name, as: UTF8.self) }
            name.append(byte == UInt8(ascii: "\\") ? rest.popFirst() ?? byte : byte)
        }
        return nil
    }
}
