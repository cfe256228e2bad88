// The sentences in which releases 0.1 to 0.3 store events. Below format version 6 they are still written, because
// those releases parse them after a rollback.

import KVBase

/// Events as older releases stored them, in text. The wording is a storage format, so it is frozen.
enum LegacyEvents {
    // MARK: Writing

    /// Returns the event's text in the old wording, or nil for an event that no release parses.
    static func sentence(for event: ClusterEvent) -> String? {
        switch event {
        case .nodeAdmitted(let node, let id, let address, let isNew):
            "admitted \(isNew ? "new node" : "node") \(id) \(node) at \(address)"
        case .nodeSuspect(let node, let reason): "\(node) is suspect: \(reason)"
        case .nodeDown(let node, let silenceMs): "\(node) is down: no heartbeat for \(silenceMs) ms"
        case .nodeUp(let node): "\(node) sends heartbeats again"
        case .nodeRemoved(let node, let id): "\(node) (node \(id)) is forgotten"
        case .maintenanceStarted(let node, let duration):
            "\(node) is in maintenance for \(duration)"
        case .maintenanceEnded(let node, let reason):
            "the maintenance of \(node) has ended: \(reason)"
        case .weightChanged(let node, let from, let to):
            "the weight of \(node) is \(to) now, was \(from): set by the operator"
        case .settingChanged(let name, let from, let to, let isDefault):
            "\(name) is \(to)\(isDefault ? ", the default" : "") now, was \(from): set by the operator"
        case .leadersChanged(let from, let reason):
            (from.isEmpty ? "" : " instead of \(from)") + (reason.isEmpty ? "" : " (\(reason))")
        case .shardSplit(let shard, let upper, let key):
            "shard \(shard) was cut at \(key): shard \(upper) has the keys from there on"
        case .shardsMerged(let shard, let upper, _): "shard \(shard) has taken in shard \(upper)"
        case .shardHandedOver(let shard, let from, let to, let epoch, let isRollback):
            "group \(to) has taken shard \(shard) over from group \(from) with epoch \(epoch) "
                + "and copies it\(isRollback ? " back" : "")"
        case .replicaReplaced(let group, let from, let to):
            "\(to) has taken over group \(group) "
                + (from == to ? "again, with a new replica" : "from \(from)")
        case .replicaAdded(let group, let node): "group \(group) has a replica on \(node) now"
        case .quorumRecovered(let group, let left, let wanted, let isQuorumTable):
            "group \(group) goes on with \(left) of \(wanted) \(isQuorumTable ? "owners" : "replicas")"
        case .tableRestored(let table): "table \(table) is there"
        case .finding(let code, let message): "\(code): \(message)"
        case .alert(let name, let summary): "\(name): \(summary)"
        default: nil
        }
    }

    /// The prefix of the log text for a split that was cancelled too late to prevent it.
    static let cancelledSplit = "stopped by the operator; the cut stays: "

    // MARK: Reading

    /// Returns a finding's text without its figures, which identifies a finding that was stored without its subjects.
    static func identity(ofFinding text: String) -> String { Refusals.fingerprint(of: text) }

    /// Parses the event from the text of an entry that was stored without a typed event.
    static func event(of entry: Decision) -> ClusterEvent? {
        let text = Sentence(entry.text)
        switch entry.kind {
        case .finding: return text.match("*: *").map { .finding(code: $0[0], message: $0[1]) }
        case .alert: return text.match("*: *").map { .alert(name: $0[0], summary: $0[1]) }
        case .relief: return .plain(.resolved)
        case .leaders: return leaders(text)
        // Below format version 3 every entry is a `.decision`.
        case .decision, .daemon: break
        }
        // Check for a refusal first, because it quotes arbitrary input.
        if LegacyText.isRefusal(entry.text) { return .plain(.refused) }
        if entry.operation != .none {
            guard let rest = text.match("operation \(entry.operation)*") else { return nil }
            return operation(Sentence(rest[0]), entry)
        }
        if entry.nodes.count == 1, let event = node(text, entry.nodes[0]) { return event }
        if let parts = text.matchName("* is * now, was *: set by the operator") {
            let value = Sentence(parts[1]).match("*, the default")?[0]
            return .settingChanged(
                name: parts[0], from: parts[2], to: value ?? parts[1], isDefault: value != nil)
        }
        return text.matchName("* leads group*") == nil ? nil : leaders(text)
    }

    private static func leaders(_ text: Sentence) -> ClusterEvent {
        let rest = text.match("* (*")?[1] ?? ""
        return .leadersChanged(
            from: name(in: text.match("* instead of *")?[1] ?? ""),
            reason: String(rest[..<(rest.lastIndex(of: ")") ?? rest.endIndex)]))
    }

    private static func node(_ text: Sentence, _ id: NodeID) -> ClusterEvent? {
        if let parts = text.match("admitted *node * * at *") {
            .nodeAdmitted(
                node: parts[2], id: id, address: name(in: parts[3]), isNew: !parts[0].isEmpty)
        } else if let parts = text.matchName("* is suspect: *") {
            .nodeSuspect(node: parts[0], reason: parts[1])
        } else if let parts = text.matchName("* is down: no heartbeat for * ms"),
            let silence = UInt64(parts[1])
        {
            .nodeDown(node: parts[0], silenceMs: silence)
        } else if let parts = text.matchName("* sends heartbeats again*") {
            .nodeUp(node: parts[0])
        } else if let parts = text.matchName("* is in maintenance for *: *") {
            .maintenanceStarted(node: parts[0], duration: parts[1])
        } else if let parts = text.match("the maintenance of * has ended: *") {
            .maintenanceEnded(node: parts[0], reason: parts[1])
        } else if let parts = text.match("the weight of * is * now, was *: set by the operator*"),
            let to = UInt8(parts[1]), let from = UInt8(parts[2])
        {
            .weightChanged(node: parts[0], from: from, to: to)
        } else if let parts = text.matchName("* (node *) is forgotten: *") {
            .nodeRemoved(node: parts[0], id: id)
        } else {
            nil
        }
    }

    /// Parses the event of a log entry about an operation. `text` is the part of its text after `operation ID`.
    private static func operation(_ text: Sentence, _ entry: Decision) -> ClusterEvent? {
        if let event = entry.shard == .none ? outcome(text, entry) : shards(text, entry.shard) {
            return event
        }
        if text.match(" is done: *") != nil { return .plain(.operationDone) }
        if text.match(" is cancelled: *") != nil { return .plain(.operationCancelled) }
        return text.match(" has failed: *") == nil ? nil : .plain(.operationFailed)
    }

    private static func outcome(_ text: Sentence, _ entry: Decision) -> ClusterEvent? {
        if entry.nodes.count == 2, let parts = text.match(" is done: * has taken over group *") {
            .replicaReplaced(
                group: entry.group,
                from: name(in: Sentence(parts[1]).match("* from *")?[1] ?? parts[0]), to: parts[0])
        } else if entry.nodes.count == 1,
            let parts = text.match(" is done: group * has a replica on *")
        {
            .replicaAdded(group: entry.group, node: name(in: parts[1]))
        } else if let parts = text.match(" is done: group * goes on with * of * *, *"),
            let left = UInt8(parts[1]), let wanted = UInt8(parts[2])
        {
            .quorumRecovered(
                group: entry.group, left: Int(left), wanted: Int(wanted),
                isQuorumTable: parts[3] == "owners")
        } else if let parts = text.match(" is done: table * is there: *") {
            .tableRestored(table: parts[0])
        } else {
            nil
        }
    }

    private static func shards(_ text: Sentence, _ shard: ShardID) -> ClusterEvent? {
        if let parts = text.match(
            ": group * has taken shard * over from group * with epoch * and copies it*"),
            let to = UInt32(parts[0]), let from = UInt32(parts[2]),
            let epoch = Epoch.RawValue(parts[3])
        {
            return .shardHandedOver(
                shard: shard, from: GroupID(from), to: GroupID(to), epoch: Epoch(epoch),
                isRollback: !parts[4].isEmpty)
        }
        if let parts = text.match(" is done: shard * has taken in shard *; to undo*"),
            let upper = UInt32(parts[1]), let key = key(inUndo: parts[2])
        {
            return .shardsMerged(shard: shard, upper: ShardID(upper), key: key)
        }
        for start in [": ", " is done: ", " is cancelled: \(cancelledSplit)"] {
            // A key may contain anything, so the upper shard is read from the end.
            guard let parts = text.match(start + "shard * was cut at * has the keys from there on"),
                let colon = parts[1].lastIndex(of: ":"),
                let upper = UInt32(parts[1][colon...].dropFirst(": shard ".count))
            else { continue }
            return .shardSplit(shard: shard, upper: ShardID(upper), key: String(parts[1][..<colon]))
        }
        return nil
    }

    /// Extracts the former split key from the undo advice that ends a merge's text. Releases up to
    /// 0.3 did not quote it.
    private static func key(inUndo advice: String) -> String? {
        let words = Shell.words(in: advice) ?? []
        // A key that is too long for a command ends the sentence.
        if words.first == "," { return words.last }
        let flags = Array(words.drop { $0 != "--at" })
        if flags.dropFirst(2).starts(with: ["--to", "none"]) { return flags[1] }
        return Sentence(advice).match(": kvctl split * --at * --to none")?[1]
    }

    /// Returns the node name or address at the start of `text`. Names may contain spaces.
    private static func name(in text: String) -> String {
        ["*; *", "* (*", "* now, *", "* as a spare"].reduce(text) {
            Sentence($0).match($1)?[0] ?? $0
        }
    }
}

private struct Sentence {
    private let bytes: Bytes

    init(_ text: String) { bytes = Bytes(text.utf8) }

    /// Returns the text that each `*` of the pattern matches, earlier ones as short as possible, or
    /// nil without a match. Precondition: there is a `*`, and no `**`.
    func match(_ pattern: String) -> [String]? {
        let parts = Bytes(pattern.utf8)
            .split(separator: UInt8(ascii: "*"), omittingEmptySubsequences: false)
        let (first, last) = (parts[0], parts[parts.count - 1])
        guard bytes.count >= first.count + last.count, bytes.starts(with: first),
            bytes.suffix(last.count).elementsEqual(last)
        else { return nil }
        var rest = bytes[first.count..<bytes.count - last.count]
        var found: [ArraySlice<UInt8>] = []
        for part in parts.dropFirst().dropLast() {
            guard let index = rest.firstIndex(ofBytes: Bytes(part)) else { return nil }
            found.append(rest[..<index])
            rest = rest[(index + part.count)...]
        }
        return (found + [rest]).map { String(decoding: $0, as: UTF8.self) }
    }

    /// Like `match`, but the first `*` must be a name without `: `. This excludes entries that only quote the pattern.
    func matchName(_ pattern: String) -> [String]? {
        match(pattern).flatMap { Sentence($0[0]).match("*: *") == nil ? $0 : nil }
    }
}
