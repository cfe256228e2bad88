// The records of a bulk transfer on their way from pulls to the engine.

/// The most slices beyond the durable progress. This bounds memory, and what a restart repeats.
let sliceWindow = 2

/// The summary of one pull of a bulk transfer, which `append` extends to cover consecutive pulls.
protocol PullSummary: Sendable {
    mutating func append(_ next: Self)
}

/// Buffers a bulk transfer. Pulls collect in the open slice while closed slices are written, one at a time and in
/// order.
struct SlicePipeline<Summary: PullSummary, Block> {
    struct Slice {
        var summary: Summary
        var blocks: [Block]
    }

    private(set) var closed: [Slice] = []
    private(set) var open: Slice?

    var hasSpace: Bool { closed.count < sliceWindow }
    var newest: Summary? { (open ?? closed.last)?.summary }

    mutating func append(_ blocks: [Block], _ summary: Summary) {
        if open == nil {
            open = Slice(summary: summary, blocks: blocks)
        } else {
            open?.summary.append(summary)
            open?.blocks += blocks
        }
    }

    mutating func close() {
        if let slice = open.take() { closed.append(slice) }
    }

    @discardableResult
    mutating func didWriteFirst() -> Summary { closed.removeFirst().summary }
}

extension SlicePipeline: Sendable where Block: Sendable {}
extension SlicePipeline.Slice: Sendable where Block: Sendable {}
