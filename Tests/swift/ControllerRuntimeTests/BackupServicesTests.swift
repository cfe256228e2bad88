import ControllerCore
import KVBase
import Metrics
import Testing

@testable import ControllerRuntime

@Suite struct BackupServicesTests {
    @Test func anOperationFailsIfItsBackupIsNotConfigured() throws {
        let controller = try SingleController()
        let backups = BackupServices(core: controller.core, metadata: nil, data: nil)
        #expect(throws: DatabaseError.self) { try backups.requireData() }
        var ended: [OperationID: ErrorCode] = [:]
        controller.core.stepObserver = { event, _ in
            if case .backupEnded(let id, .failure(let error)) = event { ended[id] = error.code }
        }
        try controller.run([
            { controller.core.isActive },
            {
                backups.backUpMetadata(OperationID(1))
                backups.verifyData(OperationID(2))
                #expect(ended.isEmpty, "the core may be in the middle of a step")
                return true
            },
            { ended.count == 2 },
        ])
        #expect(ended == [OperationID(1): .refused, OperationID(2): .refused])
    }
}
