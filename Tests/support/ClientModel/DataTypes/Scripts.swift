/// Lua scripts on the cells of `Strings`. Each makes several calls, so a write between them would show.
enum Scripts: DataType {
    static func draw(_ target: Target) -> Command? {
        let (mix, key, family) = (target.mix, target.key, target.family)
        guard let token = family.tokens[key.slot], !mix.oneIn(4) else {
            let token = mix.value()
            family.tokens[key.slot] = token
            return Strings.set(
                key, token, .milliseconds(mix.lifetime()), ifExists: mix.oneIn(2) ? false : nil)
        }
        return mix.command([
            "EVAL increment": { increment(key, by: mix.number(1...999)) },
            "EVAL delete": { delete(key, ifEqualTo: token) },
            "EVAL extend": { extend(key, ifEqualTo: token, to: mix.lifetime()) },
            "GET": { Strings.get(key) },
        ])
    }

    static func increment(_ key: Key, by amount: Int) -> Command {
        let source = "redis.call('INCRBY', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])"
        return .write(["EVAL", source, "1", key.name, "\(amount)"], key) { store, _ in
            let reply = Strings.increment(key, by: amount).model(&store, nil)
            return reply.number.map { .bulk("\($0)") } ?? reply
        }
    }

    static func delete(_ key: Key, ifEqualTo token: String) -> Command {
        run(Keys.delete(key), ifEqualTo: token)
    }

    static func extend(_ key: Key, ifEqualTo token: String, to milliseconds: Int) -> Command {
        run(Keys.expire(key, after: milliseconds), ifEqualTo: token)
    }

    private static func run(_ command: Command, ifEqualTo token: String) -> Command {
        let source = """
            if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end \
            return redis.call('\(command.words[0])', KEYS[1], unpack(ARGV, 2))
            """
        let key = command.keys[0]
        let words = ["EVAL", source, "1", key.name, token] + command.words.dropFirst(2)
        return Command.write(words, key) { store, observed in
            store[key].value == token ? command.model(&store, observed) : .integer(0)
        }.requiring(type: "string")
    }
}
