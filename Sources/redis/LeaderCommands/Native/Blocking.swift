// What the blocking pops share.

import CollectionCore
import KVBase
import RESP
import ValueCore

enum Blocking {
    static let timeoutFirst: LeaderCommand.Timeout = { (command) throws(DatabaseError) in
        try command.timeout(inSecondsAt: 1)
    }

    static let timeoutLast: LeaderCommand.Timeout = { (command) throws(DatabaseError) in
        try command.timeout(inSecondsAt: command.count - 1)
    }
}

extension Evaluation {
    /// Whether the command is a pop that has blocked before, and none of the keys at the argument positions `keys` has
    /// become a collection of `kind`. It then stays blocked, although a new command would fail on another type.
    func staysBlocked(on keys: Range<Int>, of command: ParsedCommand, for kind: ValueKind)
        throws(DatabaseError) -> Bool
    {
        guard isRetry else { return false }
        for key in keys where try store.value(of: command.bytes(key))?.kind == kind { return false }
        return true
    }

    /// Makes a blocking pop that found nothing wait for a collection of `kind` at any of the keys at the argument
    /// positions `keys`. Also writes the null array that the client gets on a timeout.
    func block(on keys: Range<Int>, of command: ParsedCommand, for kind: ValueKind) {
        wait = Wait(keys: keys.map(command.bytes), role: .pop(kind))
        reply.nullArray()
    }
}
