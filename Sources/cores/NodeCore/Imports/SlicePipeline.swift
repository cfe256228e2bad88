// The records of an import on their way from pulls to the engine.

/// Covers one contiguous range: first the durable slices, then closed ones that await ingestion, then the open one.
struct SlicePipeline<Block: Sendable>: Sendable {
    struct Slice: Sendable {
        var summary: SliceSummary
        var blocks: [Block] = []
    }

    private(set) var ingested: Range<CopyPosition>
    /// Those that the cursor has not passed.
    private(set) var durable: [SliceSummary] = []
    private(set) var closed: [Slice] = []
    private(set) var open: Slice?

    init(at position: CopyPosition) { ingested = position..<position }

    /// Where the next pull begins.
    var pulled: CopyPosition { (open ?? closed.last)?.summary.end ?? ingested.upperBound }

    /// Of the durable and the closed slices, in order.
    var ends: [CopyPosition] { durable.map(\.end) + closed.map(\.summary.end) }

    mutating func append(_ blocks: [Block], _ summary: SliceSummary) {
        var slice = open.take() ?? Slice(summary: SliceSummary(end: summary.end))
        slice.summary.append(summary)
        slice.blocks += blocks
        open = slice
    }

    mutating func close() {
        if let slice = open.take() { closed.append(slice) }
    }

    mutating func didIngestFirst() {
        let summary = closed.removeFirst().summary
        durable.append(summary)
        ingested = ingested.lowerBound..<summary.end
    }

    mutating func forget(through cursor: CopyPosition) { durable.removeAll { $0.end <= cursor } }

    mutating func discardUnwritten() { (closed, open) = ([], nil) }
}
