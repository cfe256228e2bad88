/// Hashes as whole Redis keys, which can be watched, renamed, expired and overwritten. A cell has one item per
/// name in `names`, empty for a missing field.
enum Hashes: DataType {
    private static let names = ["a", "b", "c"]

    static func draw(_ target: Target) -> Command? {
        let (mix, key) = (target.mix, target.key)
        let fields = mix.some(Array(names.indices))
        // Outside database 0, a hash above 4 KiB has pages.
        func value() -> String {
            let isLong = key.database != 0 && !mix.oneIn(3)
            return mix.value() + String(repeating: "x", count: isLong ? 2_100 : 0)
        }
        return mix.command([
            "HGETALL": { getAll(key) },
            "HLEN": { read("HLEN", key, []) { .integer($0.count { !$0.isEmpty }) } },
            "HMGET": {
                read("HMGET", key, fields.map { names[$0] }) { values in
                    .array(fields.map { values[$0].isEmpty ? .null : .bulk(values[$0]) })
                }
            },
            "HSET": { set(key, fields.map { ($0, value()) }) },
            "HDEL": { delete(key, fields) },
            "HINCRBY": { increment(key, fields[0], by: mix.number(1...999)) },
        ])
    }

    static func getAll(_ key: Key) -> Command {
        read("HGETALL", key, []) { values in
            .array(zip(names, values).flatMap { $1.isEmpty ? [] : [Reply.bulk($0), .bulk($1)] })
        }
    }

    private static func set(_ key: Key, _ pairs: [(Int, String)]) -> Command {
        write("HSET", key, pairs.flatMap { [names[$0], $1] }) { values in
            defer { for (field, value) in pairs { values[field] = value } }
            return .integer(pairs.count { values[$0.0].isEmpty })
        }
    }

    private static func delete(_ key: Key, _ fields: [Int]) -> Command {
        write("HDEL", key, fields.map { names[$0] }) { values in
            defer { for field in fields { values[field] = "" } }
            return .integer(fields.count { !values[$0].isEmpty })
        }
    }

    private static func increment(_ key: Key, _ field: Int, by amount: Int) -> Command {
        write("HINCRBY", key, [names[field], "\(amount)"]) { values in
            guard let sum = Strings.sum(values[field].isEmpty ? nil : values[field], amount) else {
                return .error(code: "ERR")
            }
            values[field] = "\(sum)"
            return .integer(sum)
        }
    }

    private static func read(
        _ name: String, _ key: Key, _ arguments: [String], _ body: @escaping ([String]) -> Reply
    ) -> Command {
        write(name, key, arguments) { body($0) }.with(\.isWrite, false)
    }

    private static func write(
        _ name: String, _ key: Key, _ arguments: [String],
        _ body: @escaping (inout [String]) -> Reply
    ) -> Command {
        Command.write([name, key.name] + arguments, key) { store, _ in
            let old = store[key].exists ? store[key].items : names.map { _ in "" }
            var new = old
            let reply = body(&new)
            if new != old {
                store.write(key, type: "hash", new.allSatisfy(\.isEmpty) ? [] : new, .unchanged)
            }
            return reply
        }.requiring(type: "hash")
    }
}
