/// Checks reads of quorum tables without ordering the writes. Every write has a unique value.
struct ValueChecker {
    private let reads: [Operation]
    private let writes: [Operation]

    init(_ operations: [Operation]) {
        reads = operations.filter { !$0.command.isWrite }
        writes = operations.filter(\.command.isWrite)
    }

    /// Of `HGET` or `KV.GET`.
    static func values(in read: Operation) -> [String] {
        guard let reply = read.observed?[0] ?? read.observed else { return [] }
        return (reply.elements ?? [reply]).compactMap(\.text)
    }

    /// Every value that is read comes from a write to that key which has started, and has not definitely failed.
    func checkOrigins() throws(ClientViolation) {
        if let failed = (reads + writes).first(where: { $0.observed?.errorCode != nil }) {
            throw failed.exchange.violation("unexpected error")
        }
        var origins: [String: Operation] = [:]
        for write in writes {
            if let value = write.command.assignment?.value { origins[value] = write }
        }
        for read in reads {
            for value in Self.values(in: read) {
                guard let write = origins[value], write.start <= read.end,
                    write.command.keys == read.command.keys
                else { throw read.exchange.violation("'\(value.abbreviated)' was not written") }
            }
        }
    }

    /// `KV.GET` returns each value once, from its acknowledgement until a write replaces it.
    func checkSiblings() throws(ClientViolation) {
        var replacements: [String: [Operation]] = [:]
        for write in writes {
            for value in write.command.assignment?.replaced ?? [] {
                replacements[value, default: []].append(write)
            }
        }
        for read in reads where read.command.level != .scan {
            let values = Self.values(in: read)
            guard Set(values).count == values.count else {
                throw read.exchange.violation("duplicate sibling")
            }
            for write in writes where write.command.keys == read.command.keys {
                guard let value = write.command.assignment?.value else { continue }
                let replacers = replacements[value] ?? []
                if values.contains(value) {
                    if let replacer = replacers.first(where: { precedes($0, read) }) {
                        throw read.exchange.violation(
                            "a sibling survived (\(replacer.exchange.text))")
                    }
                } else if precedes(write, read), replacers.allSatisfy({ precedes(read, $0) }) {
                    throw read.exchange.violation("a sibling is missing (\(write.exchange.text))")
                }
            }
        }
    }

    private func precedes(_ first: Operation, _ second: Operation) -> Bool {
        guard !first.isOptional else { return false }
        return first.exchange.connection == second.exchange.connection
            ? first.exchange.serial < second.exchange.serial : first.end < second.start
    }
}
