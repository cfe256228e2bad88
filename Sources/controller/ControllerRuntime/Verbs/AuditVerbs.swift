import AdminAPI
import ClusterReports
import ControllerCore
import Cryptography
import KVBase

/// Handles the verbs that read and verify the audit log.
struct AuditVerbs {
    let core: CoreDriver
    let audit: AuditLog

    func showAudit(_ call: APICall<API.ListAudit>) throws(DatabaseError) {
        audit.read(call.context) { records, head in
            let commands = AuditTrail(records, head: head).commands().filter {
                call.request.includes($0.at)
            }
            call.succeed(AuditView(commands: commands.suffix(call.request.entryLimit(max: 5_000))))
        }
    }

    func verifyAudit(_ call: APICall<API.VerifyAudit>) throws(DatabaseError) {
        let anchor = try call.request.value.map { (text) throws(DatabaseError) in
            try AuditAnchor(text)
        }
        let known = core.controller?.auditHead ?? AuditHead()
        audit.read(call.context) { _, _ in
            core.backend.readStored([AuditEntry.storePrefix, AuditHead.storeKey]) {
                do throws(DatabaseError) {
                    call.succeed(try Self.verdict(on: try $0.get(), anchor, known: known))
                } catch {
                    call.fail(error)
                }
            }
        }
    }

    /// Verifies the hash chain of the stored audit log, and returns the result. The chain must include `anchor`, an
    /// entry that the operator may have given, and `known`, the newest entry that this controller remembers.
    private static func verdict(
        on stored: [MetadataRecord], _ anchor: AuditAnchor?, known: AuditHead
    ) throws(DatabaseError) -> AuditVerdictView {
        let isHead = { (record: MetadataRecord) in record.key == AuditHead.storeKey }
        let head = try AuditHead(stored.first(where: isHead))
        let trail = AuditTrail(stored.filter { !isHead($0) }, head: head)
        let fault =
            trail.fault(since: anchor, hash: SHA256.digest)
            ?? trail.fault(since: AuditAnchor(known), hash: SHA256.digest)
        return AuditVerdictView(
            first: head.first, last: head.next - 1,
            head: Nullable(AuditAnchor.text(head)), isWhole: fault == nil,
            fault: Nullable(fault))
    }
}
