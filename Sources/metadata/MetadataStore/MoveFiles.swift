// What a controller keeps in its data directory about moves of the metadata from one store to the other.
//
// `home`: the last move that this controller knows to be done, magic `RKHOME01` 8, the `MetadataMove`,
// CRC32C 4. `quorum.incoming-ID`: the copy of a group that the move ID is to make; it counts once `home`
// names that move. `quorum.moved-REVISION`: the copy of a group whose metadata has left.

import Checksum
import Glibc
import KVBase
import MetadataCore
import ReplicatedLog

/// The files in a controller's data directory for migrations of the metadata between backends: the record of the last
/// completed migration, and the embedded replica that is staged for a migration.
public struct MoveFiles: Sendable {
    private static let magic: UInt64 = 0x3130_454D_4F48_4B52  // "RKHOME01"

    /// The controller's data directory.
    public let data: String

    public init(data: String) { self.data = data }

    private var home: String { data + "/home" }
    public var quorum: String { data + "/quorum" }
    private func incoming(_ move: MetadataMove) -> String { quorum + ".incoming-" + hex(move.id) }

    // MARK: The last move

    public func move() throws(DatabaseError) -> MetadataMove? {
        guard let bytes = try DurableFile.read(home) else { return nil }
        return try ChecksummedFile.read(bytes, from: home, [Self.magic]) {
            (reader, _) throws(DatabaseError) in
            try MetadataMove(Bytes(try reader.readRaw(reader.remaining)))
        }
    }

    /// Durably records a migration. `move` must be complete: its source store must not change
    /// again.
    public func record(_ move: MetadataMove) throws(DatabaseError) {
        var writer = ByteWriter()
        writer.write(Self.magic)
        writer.writeRaw(move.encode())
        writer.write(crc32c(writer.bytes))
        try DurableFile.replace(home, with: writer.take())
    }

    /// Renames the record of the last migration, if any, so that it is no longer read. Used when the metadata is
    /// recreated in this directory.
    public func forget() throws(DatabaseError) {
        if access(home, F_OK) == 0 { try rename(home, aside(home + ".old")) }
    }

    // MARK: Copies of groups

    /// Returns the metadata backend that this controller must start with; see `MetadataStartAction.find`. Changes
    /// nothing.
    public func startAction(
        configured: MetadataBackendKind, prefix: String, name: String
    ) throws(DatabaseError) -> MetadataStartAction {
        let move = try move()
        return try MetadataStartAction.find(
            move, configured: configured, prefix: prefix, name: name,
            hasGroup: access(quorum + "/identity", F_OK) == 0,
            hasIncoming: move.map { access(incoming($0) + "/identity", F_OK) == 0 } ?? false)
    }

    /// Throws `.newer` if a later release wrote the replica that this controller is about to use. Changes nothing.
    public func refuseNewer(in startAction: MetadataStartAction) throws(DatabaseError) {
        try MetadataRaftFiles.refuseNewer(in: replicaDirectory(for: startAction))
    }

    /// Returns the directory of the embedded replica that this controller is about to use, before `settle` renames it.
    public func replicaDirectory(for startAction: MetadataStartAction) -> String {
        guard case .embedded(let move, adopts: true) = startAction else { return quorum }
        return incoming(move)
    }

    /// Renames the embedded replica's directories as `startAction` requires: sets aside a replica whose metadata has
    /// moved, and puts a staged one in its place. It can be repeated after a crash at any point.
    public func settle(_ startAction: MetadataStartAction) throws(DatabaseError) {
        switch startAction {
        case .configured, .embedded(_, adopts: false): break
        case .etcd(let move): try retire(move)
        case .embedded(let move, adopts: true):
            try retire(move)
            try rename(incoming(move), quorum)
        }
    }

    private func retire(_ move: MetadataMove) throws(DatabaseError) {
        guard access(quorum, F_OK) == 0 else { return }
        try rename(quorum, aside(quorum + ".moved-\(move.revision)"))
    }

    /// Writes `state` as the staged replica of the controller `name` for `move`, and returns the state read back from
    /// disk. The replica is used only once the move is recorded.
    public func prepare(
        _ move: MetadataMove, name: String, state: RevisionedState
    ) throws(DatabaseError) -> RevisionedState {
        guard let own = move.members.first(where: { $0.name == name }) else {
            throw DatabaseError(
                .invalidRequest, "\(name) is not among the controllers of the metadata migration")
        }
        let files = try MetadataRaftFiles(directory: incoming(move))
        let identity = MetadataRaftIdentity(cluster: move.cluster, replica: own.replica, name: name)
        try files.create(identity, image: try MetadataImage(members: move.members, state: state))
        guard let written = try files.identity() else {
            throw DatabaseError(
                .storageFailed,
                "incomplete metadata migration: \(incoming(move)) has no identity file")
        }
        let opened = try files.open(written, now: .origin)
        opened.log.close()
        return opened.image.state
    }

    /// Returns `wanted`, with a numeric suffix if that path already exists.
    private func aside(_ wanted: String) -> String {
        var name = wanted
        var number = 1
        while access(name, F_OK) == 0 {
            number += 1
            name = "\(wanted).\(number)"
        }
        return name
    }

    private func rename(_ from: String, _ to: String) throws(DatabaseError) {
        guard Glibc.rename(from, to) == 0 else { throw systemError("rename \(from) to \(to)") }
        let code = FileOperations.system.synchronizeDirectory(data)
        guard code == 0 else { throw systemError("fsync \(data)", code: code) }
    }
}
