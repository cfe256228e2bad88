import KVBase
import SecurityCore

/// Lists the stored scripts of a database, oldest first, and decides which of them a new one evicts.
struct ScriptIndex {
    /// The number of newest scripts that are never evicted. Older scripts stay while their user is within its fair
    /// share.
    static let countMax = 1_024
    private static let digestBytes = 40
    private static let userBytes = 8
    /// The placeholder user of a script whose user was not recorded, as by release 0.4.
    private static let unknownUser = UserKey(hash: 0)

    private var scripts: [(digest: ArraySlice<UInt8>, user: UserKey)]

    /// Decodes the index from its two stored records. `users` may have fewer entries than `digests`; they then belong
    /// to the newest scripts.
    init(digests: Bytes, users: Bytes) {
        scripts = (0..<digests.count / Self.digestBytes).map {
            (digests[($0 * Self.digestBytes)...].prefix(Self.digestBytes), Self.unknownUser)
        }
        let count = min(scripts.count, users.count / Self.userBytes)
        users.suffix(count * Self.userBytes).withUnsafeBytes { bytes in
            for index in 0..<count {
                let hash = bytes.loadUnaligned(
                    fromByteOffset: index * Self.userBytes, as: UInt64.self)
                scripts[scripts.count - count + index].user = UserKey(
                    hash: UInt64(littleEndian: hash))
            }
        }
    }

    var digests: [Bytes] { scripts.map { Bytes($0.digest) } }

    var encodedDigests: Bytes { scripts.reduce(into: []) { $0 += $1.digest } }

    /// The content of the record that lists each script's user. Nil if no user is known.
    var encodedUsers: Bytes? {
        var writer = ByteWriter()
        for script in scripts.drop(while: { $0.user == Self.unknownUser }) {
            writer.write(script.user.hash)
        }
        return writer.count > 0 ? writer.take() : nil
    }

    /// Adds a script, and returns the digests of the scripts that it evicts. `user` is empty if the user is unknown.
    mutating func append(_ digest: Bytes, of user: String) -> [Bytes] {
        scripts.append((digest[...], user.isEmpty ? Self.unknownUser : UserKey(user)))
        guard scripts.count > Self.countMax else { return [] }
        var shares = scripts.reduce(into: FairShares<UserKey>()) { $0.add(1, to: $1.user) }
        var evicted: [Bytes] = []
        while true {
            let older = scripts.dropLast(Self.countMax)
            let users = Set(older.lazy.map(\.user))
            guard let user = shares.largest(where: users.contains),
                shares.exceedsShare(user, limit: Self.countMax)
                    || shares.total > FairShares<UserKey>.capacity(for: Self.countMax),
                let index = older.firstIndex(where: { $0.user == user })
            else { return evicted }
            evicted.append(Bytes(scripts.remove(at: index).digest))
            shares.add(-1, to: user)
        }
    }
}
