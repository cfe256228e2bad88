/// A cell has the members in order.
enum Sets: CollectionType {
    static let name = "set"

    static func draw(_ target: Target) -> Command? {
        let (mix, key) = (target.mix, target.key)
        let members = Elements.someMembers(mix)
        if mix.oneIn(3) { return add(key, members) }
        return mix.command([
            "SREM": { remove(key, members) },
            "SMEMBERS": { getAll(key) },
            "SCARD": { read("SCARD", key) { .integer($0.count) } },
            "SMISMEMBER": {
                read("SMISMEMBER", key, members.map(Elements.text)) { items in
                    .array(members.map { .flag(items.contains($0)) })
                }
            },
            "SMOVE": { move(members[0], from: key, to: target.someKeys()[0]) },
            "SUNIONSTORE": { storeUnion(of: target.someKeys(), in: key) },
        ])
    }

    static func getAll(_ key: Key) -> Command { read("SMEMBERS", key) { Elements.reply(all: $0) } }

    static func add(_ key: Key, _ members: [String]) -> Command {
        write("SADD", key, members.map(Elements.text)) { items in
            let added = members.filter { !items.contains($0) }
            items = (items + added).sorted()
            return .integer(added.count)
        }
    }

    private static func remove(_ key: Key, _ members: [String]) -> Command {
        write("SREM", key, members.map(Elements.text)) { items in
            defer { items.removeAll(where: members.contains) }
            return .integer(items.count(where: members.contains))
        }
    }

    private static func move(_ member: String, from source: Key, to target: Key) -> Command {
        let words = ["SMOVE", source.name, target.name, Elements.text(member)]
        return Command.write(words, source) { store, _ in
            guard store[source].exists else { return .integer(0) }
            guard store[target].accepts(name) else { return .wrongType }
            guard store[source].items.contains(member) else { return .integer(0) }
            if source != target {
                _ = remove(source, [member]).model(&store, nil)
                _ = add(target, [member]).model(&store, nil)
            }
            return .integer(1)
        }.requiring(type: name).with(\.keys, [source, target])
    }

    private static func storeUnion(of sources: [Key], in target: Key) -> Command {
        Command.write(["SUNIONSTORE", target.name] + sources.map(\.name), target) { store, _ in
            guard sources.allSatisfy({ store[$0].accepts(name) }) else { return .wrongType }
            let union = Set(sources.flatMap { store[$0].items }).sorted()
            store.write(target, type: name, union, .unlimited)
            return .integer(union.count)
        }.with(\.keys, [target] + sources)
    }
}
