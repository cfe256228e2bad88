// How the backup of the simulation is made: runs, spans, pages, folds and retention.

import BackupCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore

extension BackupSimulation {
    private mutating func newName(_ kind: String) -> String {
        names += 1
        return "\(kind)-\(names)"
    }

    /// Stores what the replica on duty has applied since. The object may get lost on the way, or the answer.
    mutating func store(_ group: Int, isSure: Bool = false) {
        let source = cluster.groups[group]
        var assignment = assignments[group]
        // Another replica may still have what this one lacks.
        if source.taps[assignment.replica].start > assignment.stored,
            source.taps[1 - assignment.replica].start <= assignment.stored
        {
            assignment.replica = 1 - assignment.replica
        }
        let tap = source.taps[assignment.replica]
        let from = max(assignment.stored, tap.start)
        guard tap.end > from else { return }
        if from > assignment.stored { report.gaps += 1 }
        let entries = tap.entries[(from - tap.start)...]
        let joint = canary == .trustedJoints ? min(from, lastStored(of: source.id)) : from
        var run = GroupRun(
            group: source.id, before: source.position(at: joint),
            through: LogIndex(UInt64(tap.end)), mark: entries.last?.mark ?? .zero,
            events: entries.flatMap(\.events))
        for index in joint + 1...tap.end
        where source.position(at: index).term != source.position(at: index - 1).term {
            run.terms.append(source.position(at: index))
        }
        if canary == .groupFloors {
            run.mark = assignment.replica == 0 ? source.state.floor : source.follower.state.floor
        }
        if canary == .clockMarks {
            run.mark = max(run.mark, Sequencer(endOf: cluster.clock(group)))
        }
        if !isSure, random.chance(1, in: 12) { return }
        if from < lastStored(of: source.id) { report.overlaps += 1 }
        add([run], entries.flatMap(\.changes))
        if !isSure, random.chance(1, in: 12) { return }
        if random.chance(3, in: 4) { assignment.heard = assignment.stored }
        assignment.stored = tap.end
        assignments[group] = assignment
    }

    /// The last entry of the group that anything stored tells of.
    private func lastStored(of group: GroupID) -> Int {
        let ends = archive.sets.flatMap(\.runs).filter { $0.group == group }.map(\.through)
        return Int(ends.max()?.rawValue ?? 0)
    }

    private mutating func add(_ runs: [GroupRun], _ changes: [RecordChange]) {
        let name = newName("c")
        let ordered = RecordChange.ordered(changes)
        objects[name] = ordered
        let parts = ordered.isEmpty ? [] : [ChangePart(name: name, of: ordered, bytes: 1)]
        archive.sets.append(ChangeSet(name: name, runs: runs, parts: parts))
        report.runs += 1
    }

    /// The next one begins where it has heard that the other one is.
    mutating func changeDuty(_ group: Int) {
        assignments[group].replica = 1 - assignments[group].replica
        assignments[group].stored = assignments[group].heard
    }

    /// Both replicas start anew from their engines: what was not stored is known by its end only, if at all.
    mutating func losePower(_ group: Int) {
        var assignment = assignments[group]
        let replica =
            assignment.replica == 0 ? cluster.groups[group].leader : cluster.groups[group].follower
        let run = span(group, replica, from: assignment.stored)
        cluster.groups[group].taps = [
            MigrationTap(start: cluster.groups[group].leader.applied),
            MigrationTap(start: cluster.groups[group].follower.applied),
        ]
        guard let (run, changes) = run else { return }
        report.spans += 1
        add([run], changes)
        assignment.stored = replica.applied
        assignments[group] = assignment
    }

    private func span(
        _ group: Int, _ replica: MigrationReplica, from stored: Int
    ) -> (GroupRun, [RecordChange])? {
        let source = cluster.groups[group]
        guard stored < replica.applied else { return nil }
        var keys: Set<Bytes> = []
        var run = GroupRun(
            group: source.id, before: source.position(at: stored),
            through: LogIndex(UInt64(replica.applied)), mark: .zero, isSpan: true)
        for index in stored + 1...replica.applied {
            if source.position(at: index).term != source.position(at: index - 1).term {
                run.terms.append(source.position(at: index))
            }
            let mark = try? source.log[index - 1].withRawBytes { (payload) throws(DatabaseError) in
                var batch = try CommandBatch(payload)
                for _ in 0..<batch.count {
                    switch try batch.next() {
                    case .command(let command) where command.endsSpan: return Sequencer?.none
                    case .command, .importRecord, .range, .commit: continue
                    case .write(let operation) where operation.code == .transact:
                        var reader = ByteReader(operation.value)
                        for part in try Transaction(from: &reader).operations {
                            keys.insert(Bytes(part.key))
                        }
                    case .write(let operation): keys.insert(Bytes(operation.key))
                    }
                }
                return batch.last
            }
            guard let mark = mark ?? nil else { return nil }
            run.mark = mark
        }
        let changes = MigrationSimulation.keys.filter(keys.contains).compactMap { key in
            let held = replica.state.shards.elements.first { $0.shard.range.contains(key) }
            guard let held else { return RecordChange?.none }
            guard let record = replica.records[key] else {
                return held.change(inSpan: run.mark, of: key, nil)
            }
            return try? record.withStored { held.change(inSpan: run.mark, of: key, $0) }
        }
        return (run, changes)
    }

    /// A shard has just come with a floor above what the group's leader logs meanwhile. Whoever takes the floor for how far the
    /// log is known errs now.
    mutating func storeBelowFloor(_ group: Int) {
        let source = cluster.groups[group]
        guard source.taps[0].end > assignments[group].stored, let next = source.nextMark,
            next < source.state.floor
        else { return }
        report.floorsAhead += 1
        assignments[group].replica = 0
        store(group, isSure: true)
        takePage(group, of: 0)
    }

    /// Copies the records of some keys of each shard, from either replica.
    mutating func takePage(_ group: Int) { takePage(group, of: Int(random.below(2))) }

    private mutating func takePage(_ group: Int, of index: Int) {
        let source = cluster.groups[group]
        let replica = index == 0 ? source.leader : source.follower
        // Until an entry was applied nobody knows the mark.
        guard var mark = source.taps[index].entries.last?.mark else { return }
        if canary == .groupFloors { mark = replica.state.floor }
        for held in replica.state.shards.elements {
            guard held.phase == .owned || canary == .importingPages && held.isImporting else {
                continue
            }
            var range = held.shard.range
            let inner = MigrationSimulation.keys.filter { range.contains($0) && $0 != range.start }
            if !inner.isEmpty, random.chance(1, in: 2) {
                let cut = inner[Int(random.below(UInt64(inner.count)))]
                if random.chance(1, in: 2) { range.start = cut } else { range.end = cut }
            }
            let records = replica.sortedKeys(in: range).compactMap { key in
                replica.records[key].flatMap { record in
                    record.version.isTombstone
                        ? nil
                        : RecordChange(
                            table: Self.table, key: key, sequencer: record.version.sequencer,
                            record: record.body)
                }
            }
            let name = newName("p")
            objects[name] = records
            let header = PageHeader(
                table: Self.table, partitioning: held.partitioning, range: range,
                group: source.id, position: source.position(at: replica.applied), floor: mark,
                records: UInt64(records.count), digest: 0)
            archive.pages.append(StoredPage(name: name, bytes: 1, header: header))
            report.pages += 1
        }
    }

    /// Puts some sets together, in parts of a few changes, and deletes them at once or later.
    mutating func fold() {
        let live = archive.sets.filter { !archive.superseded.contains($0.name) }
        var sets = archive.foldable(before: .highest)
        if sets.isEmpty {
            // Sooner than a real one would.
            sets = live.filter { _ in random.chance(1, in: 3) }
        }
        guard sets.count > 1 else { return }
        let missing = sets.flatMap(\.parts).filter { objects[$0.name] == nil }
        let names = Set(sets.flatMap(\.parts).map(\.name))
        var changes = RecordChange.ordered(names.sorted().flatMap { objects[$0] ?? [] })[...]
        var parts = missing
        while !changes.isEmpty {
            var count = min(changes.count, 1 + Int(random.below(40)))
            // All versions of a key are in one part.
            while count < changes.count,
                changes[changes.startIndex + count].key
                    == changes[changes.startIndex + count - 1].key
            {
                count += 1
            }
            let part = newName("q")
            objects[part] = Array(changes.prefix(count))
            parts.append(ChangePart(name: part, of: changes.prefix(count), bytes: 1))
            changes = changes.dropFirst(count)
        }
        archive.sets.append(ChangeSet(name: newName("f"), folding: sets, parts: parts))
        report.folds += 1
        if random.chance(2, in: 3) { delete(Set(Coverage(archive).surplus(before: horizon))) }
    }

    /// Forgets all that nobody needs who wants a moment from some earlier one on.
    mutating func deleteSurplus() {
        let marks = archive.sets.flatMap(\.runs).map(\.mark)
        guard !marks.isEmpty else { return }
        horizon = max(horizon, marks[Int(random.below(UInt64(marks.count)))])
        let surplus = Coverage(archive).surplus(before: horizon)
        report.deletions += surplus.count
        delete(Set(surplus))
    }

    private mutating func delete(_ names: Set<String>) {
        for name in names { objects[name] = nil }
        archive.forget(names)
    }
}
