// Logs, metrics and files of nodes. Logs survive restarts, while counters start again at zero.

import Foundation
import KVBase
import ShardCore
import SystemdSupport
import Testing

@testable import ClusterSimulator

/// Raw values are the ends of the messages, most of which have no event type.
enum LogMessage: String {
    case sendingSnapshot = "sending a snapshot"
    case receivingSnapshot = "receiving a snapshot"
    case snapshotInstalled = "snapshot installed"
    case replicaRemoved = "replica removed"
    case copyingThroughLog = "through the Raft log"
}

extension TestCluster {
    enum Direction: String { case sent, received }

    /// The fields of each occurrence.
    func logged(_ message: LogMessage, by name: String) -> [[String: String]] {
        node(name).host.logRecords.filter { $0.message.hasSuffix(message.rawValue) }.map { record in
            Dictionary(record.fields.map { ($0.key, $0.value) }) { $1 }
        }
    }

    /// Stops at the first occurrence on any of the nodes.
    func waitForLog(_ message: LogMessage, by names: [String]) throws {
        let hosts = names.map { node($0).host }
        var searched = 0
        try wait("\(message) on \(names)") {
            let count = hosts.reduce(0) { $0 + $1.logRecords.count }
            return exchange(&searched, with: count) != count
                && names.contains { !logged(message, by: $0).isEmpty }
        }
    }

    /// A leader keeps entries for a follower that was responding a moment ago.
    func waitForLogTruncation() throws { try run(for: .seconds(2)) }

    func snapshotBytes(_ direction: Direction, by name: String) throws -> Int {
        try counter("kvnode_snapshot_bytes_total", ["direction": direction.rawValue], of: name)
    }

    func movedBytes(of name: String) throws -> Int {
        try counter("kvnode_background_bytes_total", ["class": "move"], of: name)
    }

    func scrubbedBytes(of name: String) throws -> Int {
        try counter("kvnode_background_bytes_total", ["class": "scrub"], of: name)
    }

    func laneReads(of name: String) throws -> Int {
        try counter("kvnode_lane_reads_total", of: name)
    }

    func peerMessages(of name: String) throws -> Int {
        try counter("kvnode_peer_messages_total", of: name)
    }

    func logBytes(of name: String) throws -> Int {
        // This metric is updated once a second.
        try run(for: .seconds(1))
        return try counter("kvnode_wal_written_bytes_total", of: name)
    }

    /// The stored progress of snapshots.
    func progressFiles(of name: String) throws -> [String] {
        let directory = "\(node(name).disks[0].path)/\(engine == .lsm ? "lsm" : "btree")"
        return try FileManager.default.contentsOfDirectory(atPath: directory).filter {
            $0.hasPrefix("fill-") && $0.last?.isNumber == true
        }
    }

    private func counter(_ metric: String, _ labels: [String: String] = [:], of name: String) throws
        -> Int
    {
        Int(try #require(node(name).host.metric(metric, labels)))
    }

    private func node(_ name: String) -> SimulatedNode { simulation.node(named: name)! }
}
