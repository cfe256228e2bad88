// What the blocking pops share.

import KVBase
import RESP

enum Blocking {
    static let timeoutFirst: LeaderCommand.Timeout = { (command) throws(DatabaseError) in
        try command.timeout(inSecondsAt: 1)
    }

    static let timeoutLast: LeaderCommand.Timeout = { (command) throws(DatabaseError) in
        try command.timeout(inSecondsAt: command.count - 1)
    }
}
