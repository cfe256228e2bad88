import KVBase
import MetadataBackup
import MetadataRecovery
import OperatorClient
import ShardCore
import Threads
import WireProtocol

/// Finds the newest intact copy of the metadata on the nodes.
struct NodeCopies {
    struct Found {
        var header: MetadataCopy.Header
        var records: [MetadataRecord]
        /// The name of the node that supplied it.
        var node: String
    }

    private typealias Source = (address: String, name: String)

    /// The copies that the nodes report, newest first.
    private var offers: [(source: Source, header: MetadataCopy.Header)] = []
    /// The problems that were met, as findings of the recovery.
    private(set) var findings: [(kind: String, text: String)] = []
    private let identity: ClientIdentity?
    private let timeout: Double

    private static let parallelism = 16
    /// The slowest expected transfer of a copy, which extends the timeout of a request.
    private static let transferSeconds = 120.0

    /// Asks the nodes of `census` which copies they have.
    init(_ census: NodeCensus, as identity: ClientIdentity?, timeout: Double) {
        (self.identity, self.timeout) = (identity, timeout)
        let sources: [Source] = census.responders
            .filter { $0.formatVersion >= FormatVersion.metadataCopies.rawValue }
            .map { ($0.address, $0.name) }
        let responses = inParallel(sources.map(\.address), atOnce: Self.parallelism) { address in
            Result { () throws(ClientError) in
                try NodeConnection.metadataCopy(
                    address: address, withObject: false, identity: identity,
                    deadline: Deadline(seconds: timeout))
            }
        }
        for (source, response) in zip(sources, responses) {
            switch response {
            case .success(let copy): if let copy { offers.append((source, copy.header)) }
            case .failure(let error): record("unsure", source, error.message)
            }
        }
        offers.sort { $0.header.recency > $1.header.recency }
    }

    /// The highest controller term and revision of any copy, above which the recovered metadata must continue.
    var term: Term { offers.map(\.header.term).max() ?? .none }
    var revision: Revision { offers.map(\.header.revision).max() ?? .none }

    /// Returns the newest intact copy whose header satisfies `isWanted`, or nil if there is none.
    mutating func fetchNewest(where isWanted: (MetadataCopy.Header) -> Bool) -> Found? {
        for (source, header) in offers where isWanted(header) {
            ProgressLine.show("reading the copy of the metadata on node \(source.name)")
            do throws(ClientError) {
                if let found = try fetch(from: source) { return found }
            } catch {
                // An intact copy that cannot be fetched must not be passed over unasked.
                let isDamaged = error.kind == .answered(.storageFailed)
                record(isDamaged ? "damaged" : "incomplete", source, error.message)
            }
        }
        return nil
    }

    private func fetch(from source: Source) throws(ClientError) -> Found? {
        guard
            let copy = try NodeConnection.metadataCopy(
                address: source.address, withObject: true, identity: identity,
                deadline: Deadline(seconds: timeout + Self.transferSeconds))
        else { return nil }
        let name = BackupName(snapshotAt: copy.header.revision, at: copy.header.at)
        do throws(DatabaseError) {
            guard case .snapshot(let records) = try BackupObject(copy.object, named: name).contents
            else { return nil }
            return Found(header: copy.header, records: records, node: source.name)
        } catch {
            throw ClientError(error)
        }
    }

    private mutating func record(_ kind: String, _ source: Source, _ reason: String) {
        findings.append(
            (kind, "cannot read the copy of the metadata on node \(source.name): \(reason)"))
    }
}

extension MetadataCopy.Header {
    var recency: (UInt64, Revision) { MetadataRecovery.recency(term: term, revision: revision) }
}
