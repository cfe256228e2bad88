import KVBase

@testable import ClientModel

/// A scripted history. Times are milliseconds.
final class Script {
    let history = History()
    let a = Key(family: 0, slot: 0, name: "a")
    let b = Key(family: 0, slot: 1, name: "b")
    let x = Key(family: 0, slot: 2, table: "t", name: "x")
    let y = Key(family: 0, slot: 3, table: "t", name: "y")
    var clockError: Nanoseconds? = .zero
    private var exchanges: [Exchange] = []
    private var isRejected = false

    init(_ guarantee: Guarantee = .linearizable) {
        _ = history.addFamily(guarantee)
        history.faults.set(.healthy, at: .origin)
    }

    /// Each command has its own connection unless one is given. Returns its follow-up.
    @discardableResult
    func add(
        _ period: ClosedRange<UInt64>, _ command: Command, _ reply: Reply?,
        on connection: Int? = nil
    ) -> Command? {
        let exchange = Exchange(
            command: command, connection: connection ?? 100 + exchanges.count,
            serial: exchanges.count, start: .origin + .milliseconds(period.lowerBound),
            end: .origin + .milliseconds(period.upperBound), reply: reply)
        exchanges.append(exchange)
        do {
            try history.record(exchange)
            return try command.followUp?(exchange)
        } catch {
            isRejected = true
            return nil
        }
    }

    func scan(_ method: Scan.Method) -> Command {
        Scan(method, pageSize: 10, history) { [x, y] in [x, y] }.page()
    }

    func fault(_ period: ClosedRange<UInt64>, _ condition: ClusterCondition = .faulty) {
        history.faults.set(condition, at: .origin + .milliseconds(period.lowerBound))
        history.faults.set(.healthy, at: .origin + .milliseconds(period.upperBound))
    }

    /// Nil if the search gave up.
    var isCorrect: Bool? {
        guard !isRejected, let undecided = try? history.check(clockError: clockError) else {
            return false
        }
        return undecided == 0 ? true : nil
    }

    /// Treats all commands as one pipeline.
    var isAvailable: Bool { (try? AvailabilityChecker.check(exchanges, history.faults)) != nil }
}

extension Reply {
    static let unknown = Reply.error(code: "UNKNOWN")
    static let unavailable = Reply.error(code: "UNAVAILABLE")

    static func values(_ values: String?...) -> Reply { .array(values.map(Reply.value)) }
}
