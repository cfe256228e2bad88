// The event log: decisions, observations, and operator commands with their outcomes.

import AdminAPI
import ControllerCore
import HealthCore
import KVBase
import ShardCore

/// The object to which `kvctl cluster why` or `kvctl cluster events` is restricted.
public enum EventSubject {
    case table(String)
    /// A node's ID and name. The ID is `.none` if neither the cluster nor the event log has a node of this name.
    case node(NodeID, String)
    case group(GroupID)
    case shard(ShardID)
    case operation(OperationID)

    var link: EventLinks.Link {
        switch self {
        case .table(let name): EventLinks.Link(.table(name))
        case .node(_, let name): EventLinks.Link(.node(name))
        case .group(let id): EventLinks.Link(.group(id))
        case .shard(let id): EventLinks.Link(.shard(id))
        case .operation(let id): EventLinks.Link(.operation(id))
        }
    }

    /// Returns whether the JSON arguments of an audited command name this object.
    func isNamed(by verb: String, _ arguments: String) -> Bool {
        let fields: [String]
        switch self {
        case .table(let name):
            let text = JSONText.quoted(name)
            // Other commands use `name` and `with` for objects that are not tables.
            let keys = verb.hasPrefix("table.") ? ["table", "name", "with"] : ["table"]
            fields = keys.map { "\"\($0)\":\(text)" }
        case .node(_, let name):
            let keys = verb.hasPrefix("table.") ? ["node"] : ["node", "with"]
            fields = keys.map { "\"\($0)\":\(JSONText.quoted(name))" }
        case .group(let id): fields = ["\"group\":\(id)", "\"to\":\"\(id)\""]
        case .shard(let id): fields = ["\"shard\":\(id)"]
        case .operation(let id): fields = ["\"operation\":\(id)"]
        }
        return fields.contains { arguments.mentions($0) }
    }
}

extension String {
    /// Whether `words` occurs in the text, other than as part of a longer name or number.
    func mentions(_ words: String) -> Bool {
        let (text, part) = (Array(utf8), Array(words.utf8))
        guard !part.isEmpty, text.count >= part.count else { return false }
        func isNameByte(_ index: Int) -> Bool {
            guard text.indices.contains(index) else { return false }
            let byte = text[index]
            return byte >= 0x80 || UInt8(ascii: "0")...UInt8(ascii: "9") ~= byte
                || UInt8(ascii: "a")...UInt8(ascii: "z") ~= byte | 0x20
                || byte == UInt8(ascii: "-") || byte == UInt8(ascii: "_")
        }
        return (0...text.count - part.count).contains { start in
            text[start] == part[0] && text[start..<start + part.count].elementsEqual(part)
                && !isNameByte(start - 1) && !isNameByte(start + part.count)
        }
    }
}

/// An event log entry. A command or operation with several decisions appears once.
public struct EventEntry {
    var command: AuditedCommandView?
    /// The entry's decisions, oldest first.
    public var decisions: [Decision]
    /// The top-level operation that all of the entry's decisions belong to, or `.none`.
    public var operation = OperationID.none

    public var at: UInt64 { command?.at ?? decisions.first?.at ?? 0 }
    var shard: ShardID? { decisions.first { $0.shard != .none }?.shard }

    public var kind: String {
        operation != .none
            ? "operation" : command != nil ? "command" : "\(decisions.first?.kind ?? .decision)"
    }

    /// Whether the entry is a command by which a person changed something, without starting an operation. Logins,
    /// refused commands, and tables that clients create or drop through a router do not count. People are recognized by
    /// the caller: `console`, or `user@host` for kvctl.
    public var isChange: Bool {
        guard operation == .none, let command else { return false }
        return (command.caller == "console" || command.caller.contains("@"))
            && command.knownOutcome != .refused
            && !["console.login", "certs.issue"].contains(command.verb)
    }
}

/// A case-insensitive filter for the event log. An entry matches if it contains every word of the search text.
public struct EventSearch {
    /// The most words in a search. The limit exists because each word is searched for in thousands of texts on the
    /// event loop.
    private static let countMax = 8
    private static let bytesMax = 256

    private let words: [Bytes]

    public init(_ text: String) throws(DatabaseError) {
        // Arguments are shown as `name=orders`, and kept as JSON.
        words = text.lowercased().split { $0.isWhitespace || $0 == "=" }.map { Bytes($0.utf8) }
        guard words.count <= Self.countMax, text.utf8.count <= Self.bytesMax else {
            throw DatabaseError(
                .invalidRequest,
                "the search is too long: use at most \(Self.countMax) words and \(Self.bytesMax) bytes"
            )
        }
    }

    /// Whether all search words occur in the entry's command or in any of its decisions.
    public func matches(_ entry: EventEntry) -> Bool {
        guard !words.isEmpty else { return true }
        var texts = entry.decisions.flatMap { [$0.text, $0.table] }
        if let one = entry.command {
            texts += [
                one.caller, one.proven.value ?? "", one.address, one.verb, one.arguments,
                one.outcome, one.text,
            ]
        }
        let joined = texts.joined(separator: " ")
        // ASCII is lowercased directly, because Unicode case mapping is many times slower.
        let text =
            words.joined().allSatisfy { $0 < 0x80 }
            ? Bytes(joined.utf8).map { $0 &- UInt8(ascii: "A") < 26 ? $0 | 0x20 : $0 }
            : Bytes(joined.lowercased().utf8)
        return words.allSatisfy { text[...].firstIndex(ofBytes: $0) != nil }
    }
}

extension EventView {
    init(_ event: ClusterEvent) {
        let record = EventRecord(event)
        var fields: [String: JSONValue] = [:]
        for field in record.fields {
            switch field.value {
            case .string(let value): fields[field.name] = .string(value)
            case .number(let value): fields[field.name] = .unsigned(value)
            case .bool(let value): fields[field.name] = .bool(value)
            }
        }
        self.init(type: record.type, fields: .object(fields))
    }
}

extension ClusterViews {
    // MARK: Subjects

    public func subject(_ arguments: some SubjectRequest) throws(DatabaseError) -> EventSubject? {
        if let name = arguments.table {
            return .table(try checked(name, of: "table", bytesMax: Limits.tableNameBytesMax))
        }
        if let name = arguments.node {
            let node = controller.nodes.elements.first { $0.record.name == name }
            return .node(
                node?.record.id ?? removedNodes.filter { $0.value == name }.keys.max()
                    ?? NodeID.none,
                try checked(name, of: "node", bytesMax: Limits.daemonNameBytesMax))
        }
        if let id = arguments.group { return .group(GroupID(id)) }
        if let id = arguments.shard { return .shard(ShardID(id)) }
        return arguments.operation.map { .operation(OperationID($0)) }
    }

    /// The names of removed nodes, as far as the event log still has them.
    public var removedNodes: [NodeID: String] {
        let mentions = controller.storedDecisions.filter {
            $0.nodes.contains { controller.nodes[$0] == nil }
        }
        return EventChanges(mentions, since: 0).names
    }

    /// Returns `name`, or throws if it is longer than `bytesMax`. The limit exists because the name is searched for in
    /// thousands of texts on the event loop. `item` is the kind of object, for the error message.
    private func checked(
        _ name: String, of item: String, bytesMax: Int
    ) throws(DatabaseError) -> String {
        guard name.utf8.count <= bytesMax else {
            throw DatabaseError(
                .refused, "there is no \(item) with a name of more than \(bytesMax) bytes")
        }
        return name
    }

    /// Throws if `subject` does not exist and no past decision or command mentions it.
    public func checkKnown(
        _ subject: EventSubject?, _ commands: [AuditedCommandView]
    ) throws(DatabaseError) {
        guard let subject, !controller.storedDecisions.contains(where: { isAbout(subject, $0) }),
            !commands.contains(where: {
                $0.outcome != "refused" && subject.isNamed(by: $0.verb, $0.arguments)
            })
        else { return }
        switch subject {
        case .node(let id, let name):
            guard id != .none else {
                throw DatabaseError(.refused, "there is no node named \(name)")
            }
        case .table(let name):
            guard controller.tables.elements.contains(where: { $0.name == name }) else {
                throw DatabaseError(.tableNotFound, "there is no table named \(name)")
            }
        case .group(let id): try controller.records.checkKnown(id, nil, nil)
        case .shard(let id): try controller.records.checkKnown(nil, id, nil)
        case .operation(let id): try controller.records.checkKnown(nil, nil, id)
        }
    }

    func isAbout(_ subject: EventSubject, _ decision: Decision) -> Bool {
        switch subject {
        case .node(.none, _): return false
        case .node(let id, _): if decision.nodes.contains(id) { return true }
        case .group(let id):
            if decision.group == id || decision.groups.contains(id) { return true }
        case .shard(let id): if decision.shard == id || works(decision, on: id) { return true }
        case .operation(let id): if decision.operation == id { return true }
        case .table(let name): if isAbout(table: name, decision) { return true }
        }
        switch decision.kind {
        case .decision, .leaders, .daemon: return false
        case .finding, .relief, .alert: return decision.links?.all.contains(subject.link) == true
        }
    }

    /// Returns whether the decision's operation involves `shard`. A decision itself records only one of the operation's
    /// shards.
    private func works(_ decision: Decision, on shard: ShardID) -> Bool {
        controller.records.storedOperation(decision.operation)?.record.work?.names(shard) == true
    }

    private func isAbout(table name: String, _ decision: Decision) -> Bool {
        if !decision.table.isEmpty { return decision.table == name }
        // Entries that release 0.1 stored name no table.
        let table =
            controller.shards[decision.shard]?.table
            ?? controller.records.storedOperation(decision.operation)?.record.work?.table
        return table.flatMap { controller.tables[$0]?.name } == name
    }

    // MARK: Entries

    /// Returns the event log entries about `subject` (all if it is nil) that have a time for which `isAsked` is true.
    /// If `steps` is true, each decision is a separate entry instead of being grouped with its operation or command.
    public func entries(
        _ commands: [AuditedCommandView], about subject: EventSubject?, steps: Bool,
        where isAsked: (UInt64) -> Bool
    ) -> [EventEntry] {
        let groups = subject.flatMap(groupsOfTable) ?? []
        return EventEntry.list(datedEvents(commands), steps: steps, root: root).filter { entry in
            guard isAsked(entry.at) || entry.decisions.contains(where: { isAsked($0.at) }) else {
                return false
            }
            guard let subject else { return true }
            if let command = entry.command, subject.isNamed(by: command.verb, command.arguments) {
                return true
            }
            return entry.decisions.contains { decision in
                isAbout(subject, decision)
                    || decision.kind == .leaders && decision.groups.contains(where: groups.contains)
            }
        }
    }

    /// Returns the groups that hold shards of `subject`, or nil unless it is an existing table. The leader changes of
    /// these groups are shown among the table's events, because they affect its clients.
    private func groupsOfTable(_ subject: EventSubject) -> Set<GroupID>? {
        guard case .table(let name) = subject,
            let table = controller.tables.elements.first(where: { $0.name == name })
        else { return nil }
        return Set(controller.shards.elements.filter { $0.table == table.id }.map(\.group))
    }

    /// Returns the top-level ancestor of operation `id`, or the highest one that is still known.
    private func root(of id: OperationID) -> OperationID {
        let parent = controller.records.storedOperation(id)?.record.parent ?? .none
        return parent == .none ? id : root(of: parent)
    }

    public func view(_ entry: EventEntry) -> TimelineEntryView {
        let decisions = entry.decisions
        var texts = decisions.map(text)
        // What an operation did in between is shown by `kvctl cluster events op ID`.
        if entry.operation != .none, texts.count > 2 { texts = [texts[0], texts[texts.count - 1]] }
        let groups = Set(decisions.flatMap { [$0.group] + $0.groups }).filter { $0 != .none }
        let last = decisions.last?.at ?? 0
        var view = TimelineEntryView(
            at: entry.at, until: last > entry.at ? last : nil,
            kind: entry.kind,
            text: texts.joined(separator: "; "), events: decisions.map { EventView($0.event) },
            nodes: Set(decisions.flatMap(\.nodes)).sorted().map { nodeName($0) },
            groups: groups.sorted().map(\.rawValue), shard: entry.shard?.rawValue,
            table: decisions.first { !$0.table.isEmpty }?.table,
            operation: entry.operation == .none ? nil : entry.operation.rawValue,
            command: entry.command)
        view.subjects = decisions.first?.links?.all.map {
            SubjectView(kind: $0.kind, name: $0.name)
        }
        return view
    }
}

extension EventEntry {
    /// Combines commands and decisions into event log entries, in time order. Unless `steps` is true, the decisions of
    /// one operation or command share an entry. `root` maps an operation to its top-level parent.
    public static func list(
        _ datedEvents: DatedEvents, steps: Bool, root: (OperationID) -> OperationID
    ) -> [EventEntry] {
        let (commands, decisions) = (datedEvents.commands, datedEvents.decisions)
        var entries = commands.map { EventEntry(command: $0, decisions: []) }
        // For look-up only.
        var ofCommand: [UInt64: Int] = [:]
        var ofOperation: [OperationID: Int] = [:]
        for (index, command) in commands.enumerated() { ofCommand[command.number] = index }
        for decision in decisions {
            let command = decision.kind == .relief ? nil : ofCommand[decision.cause]
            var index: Int?
            if steps {
                index = nil
            } else if decision.operation != .none {
                let operation = root(decision.operation)
                index = ofOperation[operation]
                if index == nil, let command, entries[command].operation == .none {
                    entries[command].operation = operation
                    index = command
                }
                ofOperation[operation] = index ?? entries.count
            } else {
                index = command
            }
            if let index {
                entries[index].decisions.append(decision)
            } else {
                entries.append(
                    EventEntry(
                        command: nil, decisions: [decision],
                        operation: steps || decision.operation == .none
                            ? .none : root(decision.operation)))
            }
        }
        let times = entries.map(\.at)
        return entries.indices.sorted { (times[$0], $0) < (times[$1], $1) }
            .map { entries[$0] }
    }
}
