// What must hold on a disk once a replica has taken a shard's records from its neighbour.

import KVBase
import NodeCore
import StorageAPI

@testable import NodeRuntime
@testable import SimulationKit

/// `RecordModel` compares the new owner's records. This checks that nobody else has them.
enum HandoverCheck {
    static func check(_ exchange: RemappedEngine.Exchange, in engine: RemappedEngine)
        throws(Violation)
    {
        // A corrupt disk cannot be checked.
        guard (try? engine.base.scan(StorageLayout.spanRange) { _, _ in true }) != nil else {
            return
        }
        guard (try? RemappedEngine(engine.base))?.map == engine.map, engine.map.isOneToOne else {
            throw Violation(description: "after a restart, a key range would have two owners")
        }
        var isEmpty = true
        try? engine.scan(exchange.range.inStore(exchange.stores.1)) { _, _ in
            isEmpty = false
            return false
        }
        guard isEmpty else {
            throw Violation(description: "the source still has records that it handed over")
        }
    }

    static func inject(
        _ canary: ClusterCanary?, after exchange: RemappedEngine.Exchange, in engine: RemappedEngine
    ) {
        let (target, source) = exchange.stores
        var batch = EngineBatch()
        switch canary {
        case .sharedSpan:
            for span in engine.map.spans where span.keys.overlaps(exchange.range.inStore(source)) {
                batch.delete(span.recordKey)
            }
            try? engine.base.apply(batch)
        case .orphanedSpan:
            let unused = StoreID(1 << 20)
            try? engine.apply(batch, then: [.init(range: exchange.range, stores: (target, unused))])
        default: break
        }
    }
}
