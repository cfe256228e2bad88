// Latencies on their way to the host's histograms, and back.

import KVBase
import ShardCore

/// The latencies measured in one turn. Consecutive equal latencies, as pipelined requests have, are stored as one
/// `Run`, which costs one histogram update.
public struct LatencySamples: Sendable {
    public struct Run: Sendable {
        public let operation: OperationClass
        public let duration: Nanoseconds
        public fileprivate(set) var count: UInt64 = 1
    }

    /// The latencies from reading a command to its reply.
    public private(set) var commands: [Run] = []
    /// The latencies from submitting an operation to the node's response. A program counts as a get if it only reads,
    /// and otherwise as a put. Any other operation but a get, put or delete counts as a list.
    public private(set) var upstream: [Run] = []

    var isEmpty: Bool { commands.isEmpty && upstream.isEmpty }

    mutating func add(command operation: OperationClass, took duration: Nanoseconds) {
        Self.add(operation, duration, to: &commands)
    }

    mutating func add(upstream code: OperationCode, took duration: Nanoseconds) {
        guard code != .wait else { return }
        let operation: OperationClass =
            switch code {
            case .get, .query: .get
            case .put, .execute: .put
            case .delete: .delete
            default: .list
            }
        Self.add(operation, duration, to: &upstream)
    }

    mutating func removeAll() {
        commands.removeAll(keepingCapacity: true)
        upstream.removeAll(keepingCapacity: true)
    }

    private static func add(
        _ operation: OperationClass, _ duration: Nanoseconds, to runs: inout [Run]
    ) {
        if let last = runs.last, last.operation == operation, last.duration.count == duration.count
        {
            runs[runs.count - 1].count += 1
        } else {
            runs.append(Run(operation: operation, duration: duration))
        }
    }
}

public struct LatencySummary: Sendable {
    /// The number of commands, including commands slower than the last bound in `buckets`.
    public var count: UInt64 = 0
    public var sum = Nanoseconds.zero
    /// The histogram's buckets in ascending order, each with its upper bound and its own count, which is not
    /// cumulative.
    public var buckets: [(bound: Nanoseconds, count: UInt64)] = []

    public init() {}
}
