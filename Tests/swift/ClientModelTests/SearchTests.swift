import KVBase
import Testing

@testable import ClientModel

struct SearchTests {
    /// The search prunes in several ways, none of which may change a verdict.
    @Test func agreesWithTryingEveryOrder() {
        var verdicts: [Bool] = []
        for seed in UInt64(1)...1_000 {
            let operations = history(Mix(seed: seed))
            var checker = LinearizabilityChecker(operations, clockError: nil)
            let expected = hasOrder(operations, from: [Cell(), Cell()])
            #expect((try? checker.check()) == (expected ? true : nil), "seed \(seed)")
            verdicts.append(expected)
        }
        #expect((100...900).contains(verdicts.count { $0 }))
    }

    @Test func givesNoVerdictAtItsLimit() throws {
        var checker = LinearizabilityChecker(history(Mix(seed: 1)), clockError: nil)
        #expect(try !checker.check(stepsMax: 1))
    }

    /// The replies come from running the commands in order, which their times often contradict.
    private func history(_ mix: Mix) -> [Operation] {
        let keys = (0...1).map { Key(family: 0, slot: $0, name: "\($0)") }
        var store = Store([Cell(), Cell()], during: .origin ... .origin, clockError: nil)
        return (0..<7).map { serial in
            let key = mix.any(keys)
            let command = mix.any([
                Strings.get(key), Strings.set(key, "\(serial)"), Strings.increment(key, by: 1),
                Keys.delete(key), Strings.get(keys, isAtomic: true),
                Strings.set(keys.map { ($0, "\(serial)") }, isAtomic: true),
            ])
            let reply = command.model(&store, nil)
            let isUnknown = command.isWrite && mix.oneIn(4)
            let start = Instant(nanoseconds: UInt64(serial + mix.number(0...12)))
            let end = isUnknown ? .distantFuture : start + Nanoseconds(UInt64(mix.number(0...6)))
            return Operation(
                exchange: Exchange(
                    command: command, connection: serial, serial: 0, start: start, end: end),
                observed: isUnknown ? nil : reply, start: start, end: end, isOptional: isUnknown)
        }
    }

    private func hasOrder(_ operations: [Operation], from cells: [Cell]) -> Bool {
        operations.allSatisfy(\.isOptional)
            || operations.indices.contains { index in
                var rest = operations
                let first = rest.remove(at: index)
                guard rest.allSatisfy({ $0.end >= first.start }) else { return false }
                var store = Store(cells, during: first.start...first.end, clockError: nil)
                let reply = first.command.model(&store, nil)
                return reply == first.observed ?? reply && hasOrder(rest, from: store.cells)
            }
    }
}
