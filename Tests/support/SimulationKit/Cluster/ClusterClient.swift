// Clients: each sends a few commands at once, to any router, and waits for the answers to all of them.

import KVBase
import ShardCore

final class ClusterClient {
    struct Command {
        var code: OperationCode
        var flags: OperationFlags = []
        var key: Bytes
        var value: Bytes = []
        var expected: Sequencer?
    }

    struct Asked {
        /// Of the first command; those of the others follow.
        var slot: UInt32
        var commands: [Command]
        /// Of each command's key, and of all reads, as the history had them then.
        var floors: [Int]
        var readsBefore: Int
        fileprivate var answers: [(error: ErrorCode?, sequencer: Sequencer)?]
    }

    /// Longer than a router tries.
    fileprivate static let patience = Nanoseconds.seconds(8)

    let number: Int
    var isAtWork = true
    fileprivate(set) var asked: Asked?
    private var slots: UInt32 = 0
    /// The one that it talks to, by its place among them.
    fileprivate(set) var router = 0
    /// Commands since somebody began to count.
    var succeeded = 0
    /// What it last saw of each key.
    fileprivate var seen = [Sequencer](repeating: .zero, count: MigrationSimulation.keys.count)

    init(_ number: Int) { self.number = number }

    fileprivate func takeSlots(_ count: Int) -> UInt32 {
        defer { slots += UInt32(count) }
        return slots
    }
}

extension WholeCluster {
    /// Goes on as long as the client is at work.
    func begin(_ client: ClusterClient) {
        guard client.isAtWork, client.asked == nil else { return }
        let keys = MigrationSimulation.keys
        func key() -> Bytes { keys[Int(clientRandom.below(UInt64(keys.count)))] }
        // Commands for one key take effect in their order.
        let common = clientRandom.chance(2, in: 3) ? key() : nil
        let count = clientRandom.chance(1, in: 2) ? 1 : 2 + clientRandom.below(4)
        ask(client, (0..<count).map { _ in command(client, common ?? key()) })
    }

    private func command(_ client: ClusterClient, _ key: Bytes) -> ClusterClient.Command {
        var command = ClusterClient.Command(code: .get, key: key)
        let draw = clientRandom.below(10)
        if draw == 3 { command.flags = .quorumRead }
        if draw == 4 { command.code = .delete }
        if draw > 4 {
            command.code = .put
            command.value = Bytes("\(clientRandom.below(1_000_000))".utf8)
        }
        if draw > 8 { command.expected = client.seen[MigrationOracle.position(key)] }
        return command
    }

    /// `floors`: nil for what ended operations were told of.
    func ask(
        _ client: ClusterClient, _ commands: [ClusterClient.Command], floors: [Int]? = nil
    ) {
        let slot = client.takeSlots(commands.count)
        let asked = ClusterClient.Asked(
            slot: slot, commands: commands,
            floors: floors ?? commands.map { history.floor(of: $0.key) },
            readsBefore: history.reads, answers: Array(repeating: nil, count: commands.count))
        client.asked = asked
        let router = routers[client.router]
        guard router.process.isUp else {
            later(.milliseconds(20)) { [self] in leave(router, client, slot) }
            return
        }
        // A pipeline may come in two pieces. Not in trials: the second may overtake a refused first, which is an error.
        let cut =
            isDisturbed ? 1 + Int(clientRandom.below(UInt64(2 * commands.count))) : commands.count
        later(.microseconds(100), on: router.process) { [self] in
            router.take(asked, 0..<min(cut, commands.count), of: client)
            guard cut < commands.count else { return }
            later(.microseconds(clientRandom.below(4_000)), on: router.process) {
                if client.asked?.slot == slot {
                    router.take(asked, cut..<commands.count, of: client)
                }
            }
        }
        later(ClusterClient.patience) { [self] in leave(router, client, slot) }
    }

    /// The client hears nothing more of that router, and tries the next.
    func leave(_ router: ClusterRouter, _ client: ClusterClient, _ slot: UInt32) {
        guard let asked = client.asked, asked.slot == slot else { return }
        later(.zero, on: router.process) { router.drop(client) }
        client.router = (client.router + 1) % routers.count
        end(asked, of: client)
    }

    func answer(
        _ client: ClusterClient, _ slot: UInt32, _ error: ErrorCode?, _ sequencer: Sequencer
    ) {
        guard let asked = client.asked, slot >= asked.slot,
            slot - asked.slot < asked.commands.count
        else { return }
        let place = Int(slot - asked.slot)
        guard asked.answers[place] == nil else { return }
        trace.add(UInt64(error?.rawValue ?? 0) << 32 | UInt64(client.number))
        trace.add(sequencer.time)
        client.asked?.answers[place] = (error, sequencer)
        if let asked = client.asked, !asked.answers.contains(where: { $0 == nil }) {
            end(asked, of: client)
        }
    }

    /// Judges what was answered, in the order of the commands. Of the others nobody knows.
    private func end(_ asked: ClusterClient.Asked, of client: ClusterClient) {
        client.asked = nil
        var floors: [Bytes: Int] = [:]
        for (place, command) in asked.commands.enumerated() {
            let seen = MigrationOracle.position(command.key)
            guard let (error, sequencer) = asked.answers[place], error == nil else {
                // What it knew of the key is perhaps old: it looks anew.
                client.seen[seen] = .zero
                let error = asked.answers[place]?.error
                guard error != .conditionFailed else { continue }
                report.errors += 1
                if areErrorsWrong {
                    fail(
                        .service,
                        "a \(command.code) ends with \(error.map { "\($0)" } ?? "no answer")")
                }
                continue
            }
            client.succeeded += 1
            client.seen[seen] = command.code == .delete ? .zero : sequencer
            let floor = max(asked.floors[place], floors[command.key] ?? 0)
            check(.history) { () throws(Violation) in
                if command.code == .get {
                    report.reads += 1
                    floors[command.key] = try history.read(
                        command.key, sequencer, since: floor, asked.readsBefore)
                } else {
                    report.writes += 1
                    floors[command.key] = try history.wrote(command.key, sequencer, since: floor)
                }
            }
        }
        // At rest the cluster has little to do, so that time passes quickly.
        let most = options.thinkMillisMax * (isDisturbed || areErrorsWrong ? 1_000 : 10_000)
        later(.microseconds(100 + clientRandom.below(most))) { [self] in begin(client) }
    }
}
