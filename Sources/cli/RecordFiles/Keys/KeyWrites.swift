// The Redis commands that write a `KeyEntry`.

import KVBase

public enum KeyWrites {
    /// The name of a field that marks a hash as incomplete while it is written in several steps. It lets a repeated
    /// import distinguish an interrupted copy from an existing key that it must keep.
    public static let marker = Bytes("kvctl:incomplete-import".utf8)

    /// The maximum field count and size in bytes of one chunk of hash fields. A few chunks fit one transaction.
    private static let chunkFieldsMax = 1_000
    static let chunkBytesMax = 256 << 10

    /// Returns the transactions that replace a key with `entry`, in order; usually one. For a table, the only
    /// transaction frees the name. For a hash with further parts, it leaves just the `marker` field. The result is empty for a
    /// collection that is too large for one transaction or has consumer groups, which must be built under a temporary key.
    public static func transactions(for entry: KeyEntry) -> [[[Bytes]]] {
        let key = entry.key
        let (delete, mark) = ([word("DEL"), key], [word("HSET"), key, marker, []])
        let expire = expiry(of: entry)
        switch entry.content {
        case .string(let value):
            let expiry = entry.expires.map { [word("PXAT"), word("\($0)")] } ?? []
            return [[[word("SET"), key, value] + expiry]]
        case .list, .set, .sortedSet, .stream:
            guard !entry.hasMore, entry.groups.isEmpty else { return [] }
            let chunks = CollectionWrites.chunks(entry.content, of: key)
            guard chunks.count <= 1 else { return [] }
            let ending = CollectionWrites.ending(entry.content, of: key, isEmpty: chunks.isEmpty)
            return [[delete] + chunks.flatMap(\.commands) + ending + expire]
        case .table: return [[delete]]
        case .hash where entry.hasMore: return [[delete, mark] + expire]
        case .hash(let fields):
            // The largest chunk is last and takes the marker's place, so a hash at the size limit fits.
            var steps = chunks(fields, of: key).sorted { $0.bytes < $1.bytes }.map {
                set($0.fields, of: key) + expire
            }
            guard steps.count > 1 else { return [[delete] + steps.joined()] }
            steps[steps.count - 1].insert([word("HDEL"), key, marker], at: 0)
            return [[delete, mark] + expire] + steps
        }
    }

    /// Returns the transactions that add the fields of `entry`, one part of a large hash, to the hash. Each also sets
    /// the key's TTL, if it has one.
    public static func transactions(adding entry: KeyEntry) -> [[[Bytes]]] {
        chunks(entry.fields, of: entry.key).map {
            set($0.fields, of: entry.key) + expiry(of: entry)
        }
    }

    /// Independent commands that write fields to a table, or to a hash without a TTL.
    public static func commands(setting fields: [KeyEntry.Field], of key: Bytes) -> [[Bytes]] {
        chunks(fields, of: key).flatMap { set($0.fields, of: key) }
    }

    /// Splits fields so that a command or transaction on each chunk stays within the routers' limits.
    public static func chunks(
        _ fields: [KeyEntry.Field], of key: Bytes
    ) -> [(fields: [KeyEntry.Field], bytes: Int)] {
        var chunks: [(fields: [KeyEntry.Field], bytes: Int)] = []
        for field in fields {
            // A field with a TTL has its own command, which repeats the key.
            let bytes =
                field.name.count + field.value.count + (field.expires == nil ? 0 : key.count)
            let fits = chunks.last.map {
                $0.fields.count < chunkFieldsMax && $0.bytes + bytes <= chunkBytesMax
            }
            if fits != true { chunks.append(([], 0)) }
            chunks[chunks.count - 1].fields.append(field)
            chunks[chunks.count - 1].bytes += bytes
        }
        return chunks
    }

    /// Returns the command that sets the key's TTL, if it has one. Every transaction on the key repeats it, so that
    /// none recreates an expired hash without a TTL.
    private static func expiry(of entry: KeyEntry) -> [[Bytes]] {
        entry.expires.map { [[word("PEXPIREAT"), entry.key, word("\($0)")]] } ?? []
    }

    private static func set(_ fields: [KeyEntry.Field], of key: Bytes) -> [[Bytes]] {
        var lasting = [word("HSET"), key]
        var expiring: [[Bytes]] = []
        for field in fields {
            guard let time = field.expires else {
                lasting += [field.name, field.value]
                continue
            }
            expiring.append([
                word("HSETEX"), key, word("PXAT"), word("\(time)"), word("FIELDS"), word("1"),
                field.name, field.value,
            ])
        }
        return lasting.count > 2 ? [lasting] + expiring : expiring
    }

    private static func word(_ text: String) -> Bytes { Bytes(text.utf8) }
}
