// What a later version wrote in a controller's data directory is refused before anything is touched, and told from
// damage.

import Checksum
import KVBase
import MetadataCore
import MetadataStore
import ReplicatedLog
import ReplicationCore
import TestKit
import Testing

@Suite struct NewerFormsTests {
    private static let move = MetadataMove(
        id: 7, to: .embedded, revision: Revision(3), cluster: 0xC1, at: 0, caller: "operator",
        endpoints: [], prefix: "rk/", members: [])

    /// The data directory of a controller that is alone.
    private func controller() throws -> (directory: TemporaryDirectory, snapshot: String) {
        let directory = TemporaryDirectory()
        let files = MoveFiles(data: directory.path)
        try files.record(Self.move)
        let quorum = try MetadataRaftFiles(directory: files.quorum)
        try quorum.create(
            MetadataRaftIdentity(cluster: 0xC1, replica: ReplicaID(1), name: "c1"),
            image: MetadataImage(founder: "c1", address: "h:1", state: RevisionedState()))
        return (directory, "quorum/snapshot-0000000000000001")
    }

    /// What a controller looks at before it touches the directory.
    private func look(_ directory: TemporaryDirectory) throws(DatabaseError) {
        let files = MoveFiles(data: directory.path)
        _ = try files.move()
        try files.refuseNewer(in: .configured)
    }

    private func resealed(_ bytes: Bytes, _ change: (inout Bytes) -> Void) -> Bytes {
        var writer = ByteWriter()
        var content = Bytes(bytes.dropLast(4))
        change(&content)
        writer.writeRaw(content)
        writer.write(crc32c(content))
        return writer.take()
    }

    @Test func everyFileOfALaterVersionIsRefusedByName() throws {
        let (directory, snapshot) = try controller()
        try look(directory)
        for (name, known) in [("home", 1), ("quorum/identity", 2), (snapshot, 1)] {
            let whole = directory.read(name)
            // The last digit of the magic.
            directory.write(name, resealed(whole) { $0[7] = UInt8(ascii: "7") })
            let error = #expect(throws: DatabaseError.self, "\(name)") { try look(directory) }
            #expect(error?.fault == .newer, "\(name)")
            #expect(
                error?.message.hasPrefix(
                    "\(directory.path)/\(name) was written by a later version, in format 7; "
                        + "this is \(Product.version), which supports formats up to \(known). ")
                    == true,
                "\(String(describing: error))")
            directory.write(name, whole)
        }
        // A move that has more to say.
        let whole = directory.read("home")
        directory.write("home", resealed(whole) { $0[8] = 2 })
        let error = #expect(throws: DatabaseError.self) { try look(directory) }
        #expect(error?.fault == .newer)
        directory.write("home", whole)
        try look(directory)
    }

    /// The snapshot is left to whoever reads it.
    @Test func aFlippedBitOfAVersionIsDamage() throws {
        let (directory, snapshot) = try controller()
        for name in ["home", "quorum/identity", snapshot] {
            let whole = directory.read(name)
            for bit in 0..<8 {
                var rotten = whole
                rotten[7] ^= 1 << UInt8(bit)
                directory.write(name, rotten)
                let error = #expect(throws: DatabaseError.self, "bit \(bit) of \(name)") {
                    try look(directory)
                    let files = try MetadataRaftFiles(directory: directory.path + "/quorum")
                    guard let identity = try files.identity() else { return }
                    try files.open(identity, now: .origin).log.close()
                }
                #expect(error?.fault == .damaged, "bit \(bit) of \(name)")
            }
            directory.write(name, whole)
        }
    }
}
