// What a client uses, and of which table.

import EventLoop
import KVBase
import RouterCore
import ShardCore

extension ClientSession {
    /// A client's name may be as long as a command; books, the slow log and their pages have hundreds of them.
    private static let nameBytesMax = 128

    /// As much of its name as operators are told.
    var toldName: ArraySlice<UInt8> { clientName.prefix(Self.nameBytesMax) }

    /// For the router's books.
    private var key: ClientKey {
        ClientKey(
            name: String(decoding: toldName, as: UTF8.self), user: userName, host: address.host)
    }

    /// What is used from now on is of that table; what was gathered goes into the books.
    func use(_ table: TableID) {
        let (former, used) = (usage.table, usage.turn(to: table))
        guard !used.isNothing else { return }
        router.usage.add(used, of: former, by: key)
    }

    /// An operation of the slot goes to a table.
    func charge(_ table: TableID, _ byteCount: Int, _ destination: Destination) {
        if usage.table != table { use(table) }
        usage.add(operations: 1, received: byteCount)
        ring.note(table, in: destination.slot)
    }

    /// Takes what a node has answered.
    func receive(_ destination: Destination, _ answer: OperationAnswer) {
        guard isWaiting(for: destination) else { return }
        let table = ring.take(answer.payload.count, in: destination.slot)
        if usage.table != table { use(table) }
        usage.add(records: walk == nil ? 1 : 0, sent: answer.payload.count)
        self.answer(destination, answer)
    }
}
