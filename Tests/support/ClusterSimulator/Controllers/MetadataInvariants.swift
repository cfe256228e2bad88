// What must hold for the metadata, across all controllers of a cluster and their restarts.

import KVBase
import MetadataCore
import MetadataStore
import ReplicationCore
import ShardCore

@testable import ControllerCore
@testable import ControllerRuntime

public final class MetadataInvariants {
    /// Every committed version of every operation's record, in commit order.
    public private(set) var operationSteps: [OperationRecord] = []
    /// Every replica that an active controller has found to differ from the majority of its group.
    private(set) var outvotedReplicas: Set<ReplicaID> = []
    /// Sees every step of every active controller.
    var stepObserver: ((ControllerEvent, [ControllerEffect]) -> Void)?

    /// Once an operator has released the hold on the initial format, no controller may set it again.
    var wasFormatHeld = false
    private let recorder: Recorder
    private var committed: [Revision: MetadataEvent] = [:]
    private var finished: [OperationID: OperationRecord.Step] = [:]
    private var terms: Set<Term> = []
    /// The newest transaction of an active controller.
    private var lastTransaction: (term: Term, transaction: MetadataTransaction)?

    public init(recorder: Recorder) { self.recorder = recorder }

    /// The only copy of the metadata was reverted on purpose, so revisions and terms will be used again.
    func forgetHistory() { (committed, finished, terms, lastTransaction) = ([:], [:], [], nil) }

    // MARK: Replicas of the metadata

    /// All replicas go through the same changes.
    func didApply(_ event: MetadataEvent) {
        guard let known = committed.updateValue(event, forKey: event.revision) else {
            return Self.operations(in: event.changes).forEach(didCommit)
        }
        if known != event {
            recorder.fail(
                .metadata, "two controllers applied different changes at revision \(event.revision)"
            )
        }
    }

    static func operations(in changes: [MetadataChange]) -> [OperationRecord] {
        changes.compactMap { change in
            guard case .put(let key, let value, _) = change,
                key.starts(with: StoreKey.operationPrefix)
            else { return nil }
            do throws(DatabaseError) {
                return try ByteReader.decode(value, OperationRecord.init(from:))
            } catch {
                preconditionFailure("a stored operation does not decode: \(error.message)")
            }
        }
    }

    private func didCommit(_ record: OperationRecord) {
        operationSteps.append(record)
        if let end = finished[record.id] {
            guard record.step != end else { return }
            recorder.fail(.metadata, "operation \(record.id) was \(end), and is now \(record.step)")
        } else if record.isFinished {
            finished[record.id] = record.step
            recorder.count(
                record.step == .done
                    ? "operation.\(record.kind)" : "controller.\(record.step)Operation")
        }
    }

    func check(_ replica: MetadataReplica, of name: String) {
        guard replica.isServing, replica.image.position.term != replica.core.term else { return }
        recorder.fail(
            .metadata, "\(name) serves before it has applied the entries of earlier terms")
    }

    // MARK: The active controller

    func didStep(
        _ server: ControllerServer, _ event: ControllerEvent, _ effects: [ControllerEffect]
    ) {
        stepObserver?(event, effects)
        if case .stored = event, let core = server.core.controller {
            checkStoredState(of: core)
            outvotedReplicas.formUnion(core.verdicts.outvoted.elements.map(\.replica))
        }
        for case .active(let term) in effects { didBecomeActive(server, in: term) }
        for case .store(let transaction, _) in effects {
            guard let core = server.core.controller, core.isActive else { continue }
            lastTransaction = (core.term, transaction)
        }
    }

    private func didBecomeActive(_ server: ControllerServer, in term: Term) {
        recorder.count("controller.takeover")
        if !terms.insert(term).inserted {
            recorder.fail(.metadata, "two controllers were active in term \(term)")
        }
        // With etcd, a deposed controller's transaction may still arrive. It must be fenced.
        guard let late = lastTransaction, late.term < term else { return }
        server.core.backend.metadata?.commit(late.transaction) { [recorder] result in
            guard case .success = result else {
                return recorder.count("controller.fencedTransaction")
            }
            recorder.fail(
                .metadata, "a transaction of term \(late.term) was stored in term \(term)")
        }
    }

    private func checkStoredState(of core: Controller) {
        for retired in core.pendingDeletions.retired.elements {
            let placements = core.groups[retired.group]?.record.placements ?? []
            if placements.contains(where: { $0.replica == retired.replica }) {
                recorder.fail(
                    .metadata, "the map shows replica \(retired.replica), which is retired")
            }
        }
        for node in core.nodes.elements where node.isHeld && node.replicas > 0 {
            let isDraining = core.storedOperations.contains {
                !$0.record.isFinished && $0.record.old.node == node.record.id
            }
            if !isDraining {
                recorder.fail(.repair, "\(node.record.name) is drained, but has replicas")
            }
        }
    }
}
