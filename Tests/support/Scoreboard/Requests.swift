// Request rates, and what they cost a simulated node.

import ShardCore

/// All fields are per second.
struct Requests {
    var reads = 0.0
    var writes = 0.0
    var bytesRead = 0.0
    var bytesWritten = 0.0
    /// Records that lists return.
    var listed = 0.0
    /// Seconds of CPU time for scripts. No count reveals it: the controller learns it only from measured times.
    var evaluation = 0.0

    /// Gets and puts. `writing` is the share of puts.
    static func points(_ rate: Double, writing: Double = 0.05, bytes: Double = 128) -> Requests {
        let (reads, writes) = (rate * (1 - writing), rate * writing)
        return Requests(
            reads: reads, writes: writes, bytesRead: reads * bytes, bytesWritten: writes * bytes)
    }

    static func scans(_ rate: Double, records: Double) -> Requests {
        Requests(reads: rate, bytesRead: rate * records * 128, listed: rate * records)
    }

    static func scripts(_ rate: Double, milliseconds: Double) -> Requests {
        Requests(reads: rate, bytesRead: rate * 128, evaluation: rate * milliseconds / 1_000)
    }

    var count: Double { reads + writes }

    /// The part of `estimate` that a node measures, in microseconds.
    private var timed: UInt32 { UInt32(evaluation * 1e6) }

    /// What a node would report.
    var estimate: LoadCost {
        var cost = LoadCost(
            reads: UInt64(reads), writes: UInt64(writes), bytesRead: UInt64(bytesRead),
            bytesWritten: UInt64(bytesWritten), listed: UInt64(listed))
        cost += LoadCost(leader: timed, follower: 0)
        return cost
    }

    // The true costs, in cores. Their weights deliberately differ from the estimate's, by up to 27 %.

    var leaderCost: Double {
        let transfer: Double = bytesRead * 0.0026 + bytesWritten * 0.011
        return (reads * 11 + writes * 23 + listed * 1.15 + transfer) / 1e6 + evaluation
    }

    var followerCost: Double { (writes * 11 + bytesWritten * 0.007) / 1e6 }

    /// What each replica pays for log batches if these are the requests of one group. The estimate ignores it.
    ///
    /// A batch collects writes for 0.3 ms and costs 15 µs. Three saturated nodes then put about 0.7 times as
    /// fast in 20 groups as in 3, which is close to what real processes do.
    var batchCost: Double { batches * 15 / 1e6 }

    /// Log entries, if these are the requests of one group.
    var batches: Double { writes / (1 + writes * 0.0003) }

    static func + (left: Requests, right: Requests) -> Requests {
        Requests(
            reads: left.reads + right.reads, writes: left.writes + right.writes,
            bytesRead: left.bytesRead + right.bytesRead,
            bytesWritten: left.bytesWritten + right.bytesWritten,
            listed: left.listed + right.listed,
            evaluation: left.evaluation + right.evaluation
        )
    }

    static func += (left: inout Requests, right: Requests) { left = left + right }

    static func * (requests: Requests, factor: Double) -> Requests {
        Requests(
            reads: requests.reads * factor, writes: requests.writes * factor,
            bytesRead: requests.bytesRead * factor, bytesWritten: requests.bytesWritten * factor,
            listed: requests.listed * factor, evaluation: requests.evaluation * factor)
    }
}
