// Metadata migration between backends, and the record it leaves in both. See
// docs/internals/metadata-move.md.

import KVBase
import ReplicationCore

/// The two metadata backends.
public enum MetadataBackendKind: UInt8, Sendable, CustomStringConvertible {
    /// The controllers replicate the metadata among themselves.
    case embedded = 1
    case etcd = 2

    public var description: String { self == .etcd ? "etcd" : "embedded" }
}

/// The record of the metadata's last migration between backends. It is the last mutation of the old store, and makes
/// that store read-only. The new store has the same record at the same revision from the start, but stays writable
/// because it is the backend named in `to`.
public struct MetadataMove: Hashable, Sendable {
    /// A controller of the embedded group to which the metadata migrates.
    public struct Member: Hashable, Sendable {
        public var replica: ReplicaID
        public var name: String
        /// The `host:port` at which the other controllers reach this one.
        public var address: String

        public init(replica: ReplicaID, name: String, address: String) {
            self.replica = replica
            self.name = name
            self.address = address
        }
    }

    /// The key of this record in both stores.
    public static let key = Bytes("controller/home".utf8)
    private static let version: UInt8 = 1

    /// The migration's ID. Each attempt gets a new ID, which distinguishes its data from the leftovers of earlier
    /// attempts.
    public var id: UInt64
    public var to: MetadataBackendKind
    /// The revision of this record, which is the last one of the old store.
    public var revision: Revision
    public var cluster: UInt64
    /// When the migration happened, in milliseconds since 1970.
    public var at: UInt64
    /// The caller who requested the migration.
    public var caller: String
    /// The endpoints of etcd, whether it is the new store or the old one.
    public var endpoints: [String]
    public var prefix: String
    /// For a migration to the embedded backend, the controllers that form the new metadata group, each with a copy of
    /// the metadata. Otherwise empty.
    public var members: [Member]

    public init(
        id: UInt64, to: MetadataBackendKind, revision: Revision, cluster: UInt64, at: UInt64,
        caller: String, endpoints: [String], prefix: String, members: [Member]
    ) {
        self.id = id
        self.to = to
        self.revision = revision
        self.cluster = cluster
        self.at = at
        self.caller = caller
        self.endpoints = endpoints
        self.prefix = prefix
        self.members = members
    }

    /// Encodes the version (1 byte), the target backend (1), then id, revision, cluster and time (8 each), the caller,
    /// the endpoints, the prefix and the members.
    public func encode() -> Bytes {
        var writer = ByteWriter()
        writer.write(Self.version)
        writer.write(to.rawValue)
        writer.write(id)
        writer.write(revision)
        writer.write(cluster)
        writer.write(at)
        writer.write(caller)
        writer.write(list: endpoints) { $0.write($1) }
        writer.write(prefix)
        writer.write(list: members) { writer, member in
            writer.write(member.replica)
            writer.write(member.name)
            writer.write(member.address)
        }
        return writer.take()
    }

    public init(_ bytes: Bytes) throws(DatabaseError) {
        self = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            let version = try reader.readUInt8()
            guard version == Self.version else {
                throw version > Self.version
                    ? EncodingVersion.newer(
                        "the record of the last metadata migration", Int(version),
                        known: Int(Self.version))
                    : DatabaseError(
                        .malformed, "unsupported version \(version) of a metadata migration record")
            }
            let to: MetadataBackendKind = try reader.readEnum()
            return MetadataMove(
                id: try reader.readUInt64(), to: to, revision: try reader.read(),
                cluster: try reader.readUInt64(), at: try reader.readUInt64(),
                caller: try reader.readString(),
                endpoints: try reader.readList(elementBytesMin: 4) {
                    (reader) throws(DatabaseError) in try reader.readString()
                }, prefix: try reader.readString(),
                members: try reader.readList(elementBytesMin: 12) {
                    (reader) throws(DatabaseError) in
                    Member(
                        replica: try reader.read(), name: try reader.readString(),
                        address: try reader.readString())
                })
        }
    }
}

extension RevisionedState {
    /// Returns the last migration of this metadata, or nil if there was none. Throws if its record cannot be read.
    public func move() throws(DatabaseError) -> MetadataMove? {
        guard let record = get(MetadataMove.key) else { return nil }
        return try MetadataMove(record.value)
    }

    /// Whether the metadata has moved out of this kind of backend, which must then not be changed.
    func hasLeft(_ backendKind: MetadataBackendKind) -> Bool {
        guard let record = get(MetadataMove.key), record.value.count > 1 else { return false }
        return record.value[1] != backendKind.rawValue
    }
}

extension MetadataImage {
    /// Creates the initial image of the embedded Raft group that a migration creates. It is the same on all `members`.
    public init(
        members: [MetadataMove.Member], state: RevisionedState
    ) throws(DatabaseError) {
        guard let first = members.first, members.count <= ControllerRoster.membersMax else {
            throw DatabaseError(
                .refused,
                "the embedded metadata store requires 1 to \(ControllerRoster.membersMax) "
                    + "controllers")
        }
        var image = MetadataImage(
            founder: first.name, address: first.address, state: state, replica: first.replica)
        for member in members.dropFirst() {
            guard try image.admit(name: member.name, address: member.address) == member.replica
            else {
                throw DatabaseError(
                    .invalidRequest,
                    "invalid metadata migration: the controllers' replica IDs must be consecutive")
            }
        }
        self = image.with(
            voters: members.map { Member(replica: $0.replica, node: NodeID($0.replica.rawValue)) })
    }
}

/// The metadata backend that a controller uses at startup, given the last migration that it knows of.
public enum MetadataStartAction: Hashable, Sendable {
    /// The metadata never moved, so the settings decide.
    case configured
    /// Use etcd, with the migration's prefix.
    case etcd(MetadataMove)
    /// Use the embedded replica that the migration created on this controller. If `adopts` is true, the replica is
    /// still staged, and must first be moved into place.
    case embedded(MetadataMove, adopts: Bool)

    /// Chooses the backend at startup from the last migration, `move`. `hasGroup` is whether the data directory has an
    /// embedded replica, and `hasIncoming` whether it has one staged for `move`. Throws if the configured etcd prefix
    /// differs from the migration's, or if the migration was to the embedded backend and this controller has no
    /// replica.
    public static func find(
        _ move: MetadataMove?, configured: MetadataBackendKind, prefix: String, name: String,
        hasGroup: Bool, hasIncoming: Bool
    ) throws(DatabaseError) -> MetadataStartAction {
        guard let move else { return .configured }
        switch move.to {
        case .etcd:
            guard !contradicts(move.prefix, configured: configured, prefix: prefix) else {
                throw DatabaseError(
                    .invalidRequest,
                    "the metadata was moved to etcd.prefix = \(move.prefix), but this"
                        + " controller is configured with \(prefix): set etcd.prefix = \(move.prefix)"
                )
            }
            return .etcd(move)
        case .embedded:
            if hasIncoming { return .embedded(move, adopts: true) }
            if hasGroup { return .embedded(move, adopts: false) }
            let members = move.members.map { "\($0.name)=\($0.address)" }.joined(separator: ",")
            guard move.members.contains(where: { $0.name == name }) else {
                throw DatabaseError(
                    .invalidRequest,
                    "the metadata was moved out of etcd to the controllers \(members), which do"
                        + " not include \(name): set metadata = embedded and peers to them and this"
                        + " one, move the data directory aside, start \(name), and: "
                        + Shell.kvctl("controller add", name, "HOST:PORT")
                )
            }
            throw DatabaseError(
                .invalidRequest,
                "the metadata was moved out of etcd to the controllers \(members), and the copy of "
                    + "\(name) is gone: \(Shell.kvctl("controller remove", name)); set metadata = embedded and "
                    + "peers = \(members), move the data directory aside, start \(name), and: "
                    + Shell.kvctl("controller add", name, "HOST:PORT"))
        }
    }

    /// Returns whether the settings select etcd with a `prefix` other than the migration's `target` prefix. Returns
    /// false if they select the embedded backend.
    private static func contradicts(
        _ target: String, configured: MetadataBackendKind, prefix: String
    ) -> Bool {
        func whole(_ prefix: String) -> String { prefix.hasSuffix("/") ? prefix : prefix + "/" }
        return configured == .etcd && whole(prefix) != whole(target)
    }

    /// Returns why a controller's settings name a different etcd location than the `endpoints` and prefix (`target`) of
    /// a planned migration, or nil if they do not. Endpoint lists may be partial, so one common endpoint suffices.
    public static func objection(
        toMoveTo endpoints: [String], _ target: String, configured: MetadataBackendKind,
        endpoints own: [String], prefix: String
    ) -> String? {
        let advice = "migrate to that destination, or change the settings first"
        if contradicts(target, configured: configured, prefix: prefix) {
            return "it is configured with etcd.prefix = \(prefix); \(advice)"
        }
        func whole(_ url: String) -> String { url.hasSuffix("/") ? String(url.dropLast()) : url }
        let targets = endpoints.map(whole)
        guard configured == .etcd, !own.contains(where: { targets.contains(whole($0)) }) else {
            return nil
        }
        return "it is configured with etcd.endpoints = \(own.joined(separator: ",")); \(advice)"
    }

    /// Returns advice on changing the settings if the `configured` backend is not the one to which the last migration
    /// moved the metadata. Otherwise returns nil.
    public static func objection(
        to configured: MetadataBackendKind, after move: MetadataMove?
    ) -> String? {
        guard let move, move.to != configured else { return nil }
        switch move.to {
        case .etcd:
            return "the metadata was moved to etcd: set metadata = etcd, etcd.endpoints = "
                + move.endpoints.joined(separator: ",")
                + ", etcd.prefix = \(move.prefix), and no peers; if listen.rpc names no host, announce.rpc too"
        case .embedded:
            return
                "the metadata was moved out of etcd: set metadata = embedded, peers if there are several controllers, and no etcd.endpoints"
        }
    }
}
