// Which connections CLIENT LIST and CLIENT KILL mean.

import KVBase
import RESP

struct ClientFilter: Equatable {
    private(set) var ids: Set<UInt64>?
    private(set) var address: String?
    private(set) var localAddress: String?
    private(set) var user: String?
    /// The client type in lower case. Every connection is `normal` or `pubsub`.
    private(set) var type: String?
    private(set) var ageMin: UInt64 = 0
    private(set) var skipsAsker = true

    /// Parses the filter options of CLIENT LIST or CLIENT KILL, starting at argument `start`.
    init(_ command: ParsedCommand, from start: Int) throws(DatabaseError) {
        var position = start
        while position < command.count {
            guard position + 1 < command.count else { throw Self.syntaxError }
            let value = position + 1
            if command.argument(position, is: "ID") {
                position += 1
                while position < command.count, let id = command.integer(position), id > 0 {
                    ids = (ids ?? []).union([UInt64(id)])
                    position += 1
                }
                guard position > value else {
                    throw DatabaseError(.invalidRequest, "Invalid client ID")
                }
                continue
            } else if command.argument(position, is: "TYPE") {
                let type = command.text(value).lowercased()
                guard ["normal", "master", "replica", "slave", "pubsub"].contains(type) else {
                    throw DatabaseError(
                        .invalidRequest, "Unknown client type '\(type.prefix(32))'")
                }
                self.type = type
            } else if command.argument(position, is: "USER") {
                user = command.text(value)
            } else if command.argument(position, is: "ADDR") {
                address = command.text(value)
            } else if command.argument(position, is: "LADDR") {
                localAddress = command.text(value)
            } else if command.argument(position, is: "MAXAGE") {
                guard let age = command.integer(value), age > 0 else {
                    throw DatabaseError(.invalidRequest, "maxage is not an integer or out of range")
                }
                ageMin = UInt64(age)
            } else if command.argument(position, is: "SKIPME"),
                command.argument(value, is: "YES") || command.argument(value, is: "NO")
            {
                skipsAsker = command.argument(value, is: "YES")
            } else {
                throw Self.syntaxError
            }
            position += 2
        }
    }

    private static var syntaxError: DatabaseError { DatabaseError(.invalidRequest, "syntax error") }

    /// Whether a client matches the filter. `age` is in seconds.
    func includes(
        id: UInt64, user: String, address: String, localAddress: String, age: UInt64,
        isSubscribed: Bool = false
    ) -> Bool {
        let type = isSubscribed ? "pubsub" : "normal"
        return (self.type ?? type) == type && ids?.contains(id) != false
            && (self.user ?? user) == user
            && (self.address ?? address) == address
            && (self.localAddress ?? localAddress) == localAddress && age >= ageMin
    }
}
