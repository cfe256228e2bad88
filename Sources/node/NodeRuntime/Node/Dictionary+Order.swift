// Iteration that does not depend on hash order, so that a simulation repeats exactly.

extension Dictionary where Key: Comparable {
    var sortedByKey: [Element] { sorted { $0.key < $1.key } }
}
