// The latencies and errors of a run over time, in a bounded number of equal time slices.

import KVBase

struct Timeline {
    struct Slice {
        var latency = LogLinearHistogram()
        var errors = 0
    }

    private static let slicesMax = 120
    private(set) var width = Nanoseconds.milliseconds(10)
    private(set) var slices: [Slice] = []

    /// Records a reply that arrived `time` after the start of the run.
    mutating func record(_ latency: Nanoseconds, at time: Nanoseconds, isError: Bool) {
        while time.count / width.count >= UInt64(Self.slicesMax) { halve() }
        let index = Int(time.count / width.count)
        while slices.count <= index { slices.append(Slice()) }
        slices[index].latency.record(latency.count)
        if isError { slices[index].errors += 1 }
    }

    /// Merges each two adjacent time slices into one.
    private mutating func halve() {
        width = width * 2
        var halved: [Slice] = []
        for (index, slice) in slices.enumerated() {
            if index % 2 == 0 {
                halved.append(slice)
            } else {
                halved[index / 2].latency.add(slice.latency)
                halved[index / 2].errors += slice.errors
            }
        }
        slices = halved
    }
}
