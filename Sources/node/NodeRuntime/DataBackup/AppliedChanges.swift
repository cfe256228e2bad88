// What replicas applied, on its way from the event loop to `ChangeUploader`: batches as the engines took them, so that no value
// is copied on the loop.

import BackupCore
import KVBase
import NodeCore
import ShardCore
import StorageAPI

struct AppliedChanges: Sendable {
    struct Part: Sendable {
        var run: GroupRun
        /// The offset in `batches` at which the part's batch begins.
        var start: Int
        /// The indices of this part's changes in `AppliedChanges.noted`.
        var noted: Range<Int>
        /// The changes to the agreed floors of quorum shards: the sequencers up to which backed-up pages lack
        /// tombstones. Only parts from quorum replicas have any.
        var floors: [RecordChange] = []
    }

    var batches: RetainedBatches
    var noted: [EngineChanges.RecordedChange]
    /// The batches' parts, in the order in which they were applied.
    var parts: [Part]
    var time: Instant

    var byteCount: Int {
        batches.byteCount + noted.count * MemoryLayout<EngineChanges.RecordedChange>.stride
    }

    func add(_ part: Part, to list: inout ChangeList) {
        if !part.floors.isEmpty { list.append(contentsOf: ChangeList(part.floors)) }
        let group = part.run.group
        func add(
            _ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer?, _ sequencer: Sequencer
        ) {
            if group.isStream {
                list.append(storageKey: key, value, sequencer, inStream: group)
            } else {
                list.append(ChangeList.Change(storageKey: key, value, sequencer))
            }
        }
        for change in noted[part.noted] {
            batches.withOperation(at: part.start + change.index) { operation in
                switch operation {
                case .put(let key, let value): add(key, value, change.sequencer)
                case .delete(let key): add(key, nil, change.sequencer)
                case .deleteRange:
                    preconditionFailure(
                        "internal error: a range change was treated as a single record")
                }
            }
        }
    }
}
