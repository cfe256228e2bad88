// Giving back the space of records, and of fields of small hashes, whose deadline has passed.
//
// The leader finds them and logs their removal, at a pace. No replica deletes one by itself, so all hold the same.

import EventLoop
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import ValueCore

/// Shards with such records, as they were counted last, and how far they are swept.
struct ExpirySweep {
    struct Place {
        var group: GroupID
        var shard: ShardID
        /// A routed key.
        var from: Bytes = []
    }

    /// What each removal costs the loops of all replicas, several times over. A hash that loses fields is read and
    /// written anew.
    private static let restPerRecord = Nanoseconds.microseconds(50)
    private static let restPerByte = Nanoseconds(10)

    private var places: [Place] = []
    /// In `places`.
    private var shards: Set<ShardID> = []
    private var pace = SweepPace()

    var isEmpty: Bool { places.isEmpty }

    mutating func add(_ shard: ShardID, of group: GroupID) {
        if shards.insert(shard).inserted { places.append(Place(group: group, shard: shard)) }
    }

    /// Where to look now.
    func next(at now: Instant) -> Place? { pace.isDue(at: now) ? places.first : nil }

    mutating func begin() { pace.begin() }

    /// These were found at the first place, which goes on at the routed key `next`; nil: it is done with.
    mutating func end(
        since began: Instant, at now: Instant, isStrained: Bool, found: [SweepSlice.Found],
        next: Bytes?
    ) {
        let bytes = found.reduce(0) { $0 + $1.byteCount }
        pace.end(
            since: began, at: now, isStrained: isStrained,
            restMin: Self.restPerRecord * UInt64(found.count) + Self.restPerByte * UInt64(bytes))
        if let next { places[0].from = next } else { giveUp() }
    }

    /// The first place is done with, or no longer led here.
    mutating func giveUp() { shards.remove(places.removeFirst().shard) }
}

extension NodeServer {
    /// Called every tick: has the next piece of a shard looked through.
    func expireRecords() {
        let began = now
        guard let place = expiries.next(at: began) else { return }
        guard let (replica, owned) = leader(of: place) else { return expiries.giveUp() }
        let store = replica.store
        let time = Moment(milliseconds: versionTime / 1_000_000)
        let from = StorageLayout.key(store.id, owned.shard.table, place.from)
        var rest = StorageLayout.range(store.id, owned.shard.table, owned.shard.range)
        if compareBytes(rest.start, from) < 0 { rest.start = from }
        store.sizes.track(store.state, in: store.id)
        guard !rest.isEmpty, let range = store.sizes.firstExpiredRange(from: rest.start, at: time)
        else { return expiries.giveUp() }
        let behind = range.end == rest.end ? nil : range.end
        do throws(DatabaseError) {
            let slice = SweepSlice(range, try store.engine.snapshot()) {
                (try? $0.value.firstDeadline()).map { $0 < time } ?? false
            }
            expiries.begin()
            surveys.run(on: replica.disk.surveyor, slice.find) { [unowned self] in
                let result = slice.take()
                let next = (result.next ?? behind).map {
                    Bytes($0[StorageLayout.keyPrefixByteCount...])
                }
                let isLogged = result.failure == nil && logExpiry(of: result.found, at: place)
                expiries.end(
                    since: began, at: now, isStrained: times.isStrained, found: result.found,
                    next: isLogged ? next : nil)
                if let failure = result.failure { replica.disk.report(failure) }
            }
        } catch {
            expiries.giveUp()
            replica.disk.report(error)
        }
    }

    /// False when the rest of the shard has to wait until it is counted again.
    private func logExpiry(of found: [SweepSlice.Found], at place: ExpirySweep.Place) -> Bool {
        guard let (replica, owned) = leader(of: place) else { return false }
        for record in found {
            // The store may have another number by now.
            let routedKey = Bytes(record.key[StorageLayout.keyPrefixByteCount...])
            guard owned.shard.range.contains(routedKey) else { continue }
            let key = StorageLayout.key(replica.store.id, owned.shard.table, routedKey)
            do throws(DatabaseError) {
                try replica.logExpiry(
                    of: routedKey, key.withUnsafeBytes { stableHash($0) }, in: owned,
                    recordBytes: record.byteCount)
            } catch {
                return false
            }
        }
        return true
    }

    private func leader(of place: ExpirySweep.Place) -> (GroupReplica, OwnedShard)? {
        guard let replica = replicas[place.group], replica.core.canPropose, !replica.isFailed,
            !replica.isInstallingSnapshot, let owned = replica.store.state.shards[place.shard],
            owned.phase == .owned
        else { return nil }
        return (replica, owned)
    }
}
