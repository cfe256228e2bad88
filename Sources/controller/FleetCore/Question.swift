// The scenario of a what-if forecast: the failures and changes to simulate, and for how long.

import ControllerCore
import KVBase
import ShardCore

public struct Question: Hashable, Sendable, Codable {
    /// A change in the load or size of one table, or of all.
    public struct Change: Hashable, Sendable, Codable {
        /// The table's name. With nil, the change applies to all tables that no other change names.
        public var table: String?
        /// The new amount, in percent of the current one.
        public var percent: UInt64

        public init(table: String? = nil, percent: UInt64) {
            self.table = table
            self.percent = percent
        }
    }

    public struct Setting: Hashable, Sendable, Codable {
        public var name: String
        public var value: String

        public init(name: String, value: String) {
            self.name = name
            self.value = value
        }
    }

    static let percentMax: UInt64 = 100_000

    /// The names of the nodes that fail at the start of the forecast. `controllers` names the controllers that fail
    /// with them.
    public var nodes: [String] = []
    public var controllers: [String] = []
    /// The seconds after which the lost nodes and controllers return with their data, or nil if they never do.
    public var away: UInt64?
    /// Nodes whose disks fill up.
    public var full: [String] = []
    /// The number of empty nodes that join the cluster.
    public var added = 0
    /// Changes of request rates (`load`) and data sizes (`data`), spread evenly over `seconds` if set, else at once.
    public var load: [Change] = []
    public var data: [Change] = []
    public var settings: [Setting] = []
    /// The simulated duration, in seconds. With nil, the forecast runs until nothing more happens.
    public var seconds: UInt64?

    public init() {}

    /// Refuses values beyond the limits of a forecast. Names are checked later, when it runs.
    public func check() throws(DatabaseError) {
        let times = [seconds, away].compactMap(\.self)
        guard times.allSatisfy({ 1...Forecaster.secondsMax ~= $0 }) else {
            throw DatabaseError(
                .invalidRequest, "durations must be between one second and five years")
        }
        guard 0...100 ~= added else {
            throw DatabaseError(.invalidRequest, "at most 100 nodes can be added, not \(added)")
        }
        guard (load + data).allSatisfy({ $0.percent <= Self.percentMax }) else {
            throw DatabaseError(
                .invalidRequest, "the growth factor for load and data must be at most 1000")
        }
    }

    public var isEmpty: Bool {
        var other = Question()
        other.seconds = seconds
        return self == other
    }
}

/// The controllers of a cluster, as needed to decide whether one can stay active.
public struct ControllerCensus: Hashable, Sendable {
    public var names: [String]
    public var activeController: String
    /// The controllers that respond.
    public var live: [String]
    /// The number of controllers that must remain for one to be active.
    public var needed: Int
    /// The groups of quorum tables, which are not simulated; the forecast computes their outcome separately.
    public var leaderless: [LeaderlessGroup]

    public init(
        names: [String], activeController: String, live: [String], needed: Int,
        leaderless: [LeaderlessGroup] = []
    ) {
        self.names = names
        self.activeController = activeController
        self.live = live
        self.needed = needed
        self.leaderless = leaderless
    }
}

/// Resolves the names on a command line to a cluster's nodes, zones and controllers.
public struct Names {
    private let nodes: [(name: String, zone: String)]
    private let controllers: [String]

    public init(_ copy: ClusterCopy, _ controllers: ControllerCensus) {
        nodes = copy.members.map { ($0.registration.name, $0.registration.zone) }
        self.controllers = controllers.names
    }

    private var zones: [String] {
        Set(nodes.map(\.zone)).filter { !$0.isEmpty }.sorted()
    }

    /// Adds the node, the zone's nodes or the controller that `word` names to those that fail in `question`. The prefix
    /// `node:`, `zone:` or `controller:` resolves an ambiguous name.
    public func lose(_ word: String, in question: inout Question) throws(DatabaseError) {
        let found = try find(word, kinds: ["node", "zone", "controller"])
        if found.kind == "controller" {
            question.controllers.append(found.name)
        } else {
            question.nodes += names(found).filter { !question.nodes.contains($0) }
        }
    }

    /// Adds a node, or a zone's nodes, to those whose disks fill up.
    public func fill(_ word: String, in question: inout Question) throws(DatabaseError) {
        let found = try find(word, kinds: ["node", "zone"])
        question.full += names(found).filter { !question.full.contains($0) }
    }

    private func names(_ found: (kind: String, name: String)) -> [String] {
        found.kind == "node"
            ? [found.name] : nodes.filter { $0.zone == found.name }.map(\.name)
    }

    private func known(_ kind: String) -> [String] {
        switch kind {
        case "node": nodes.map(\.name)
        case "zone": zones
        default: controllers
        }
    }

    private func find(
        _ word: String, kinds: [String]
    ) throws(DatabaseError) -> (kind: String, name: String) {
        var (name, asked) = (word, kinds)
        if let kind = kinds.first(where: { word.hasPrefix("\($0):") }) {
            (name, asked) = (String(word.dropFirst(kind.utf8.count + 1)), [kind])
        }
        let found = asked.filter { known($0).contains(name) }
        if found.count == 1 { return (found[0], name) }
        guard found.isEmpty else {
            throw DatabaseError(
                .refused,
                "\(name) is a \(found.joined(separator: " and a ")): specify "
                    + found.map { "\($0):\(name)" }.joined(separator: " or "))
        }
        let lists = asked.compactMap { kind -> String? in
            let names = known(kind)
            guard !names.isEmpty else { return nil }
            return "the \(kind)s " + names.prefix(20).joined(separator: ", ")
                + (names.count > 20 ? " and \(names.count - 20) more" : "")
        }
        throw DatabaseError(
            .refused,
            "there is no running \(asked.joined(separator: " or ")) named \(name); there are "
                + (lists.isEmpty ? "none" : lists.joined(separator: "; ")))
    }
}
