import AdminAPI
import KVBase

/// Binds one request type of the admin API to its handler.
struct AdminVerb {
    /// A decoded request, ready to be audited and run.
    struct Prepared {
        let request: any APIRequest
        let run: (VerbHandlers, AdminCall) throws(DatabaseError) -> Void
    }

    static var all: [AdminVerb] { cluster + events + data + security + apiTokens }
    static var catalog: [any APIRequest.Type] { all.map(\.requestType) }

    let requestType: any APIRequest.Type
    let prepare: (_ message: Bytes) throws(DatabaseError) -> Prepared

    var endpoint: Endpoint { requestType.endpoint }
    var name: String { endpoint.verb }
    var effect: Endpoint.Effect { endpoint.effect }

    init<Request: APIRequest>(
        _ type: Request.Type,
        _ handler: @escaping (VerbHandlers) -> (APICall<Request>) throws(DatabaseError) -> Void
    ) {
        requestType = type
        prepare = { (message) throws(DatabaseError) in
            let request = try Request(message: message)
            return Prepared(request: request) { (handlers, context) throws(DatabaseError) in
                try handler(handlers)(APICall(request: request, context: context))
            }
        }
    }
}

/// The handlers of the admin API, one for each family of verbs. The verb tables in Verbs/Tables select a handler from
/// it; the handlers themselves never see this type.
struct VerbHandlers {
    let context: AdminContext
    let status: StatusVerbs
    let operations: OperationVerbs
    let quotas: QuotaVerbs
    let databases: DatabaseVerbs
    let upgrades: UpgradeVerbs
    let roster: RosterVerbs
    let migrations: MigrationService
    let metadataBackup: MetadataBackupVerbs
    let dataBackup: DataBackupVerbs
    let tableRestores: TableRestores
    let siteRestores: SiteRestores
    let keyReads: KeyReadVerbs
    let security: SecurityVerbs
    let rootSecret: RootSecretExchange
    let heat: HeatVerbs
    let load: LoadVerbs
    let series: SeriesVerbs
    let runbooks: RunbookVerbs
    let whatIf: WhatIfVerbs

    var cluster: ClusterVerbs { ClusterVerbs(context: context) }
    var tables: TableVerbs { TableVerbs(context: context) }
    var nodes: NodeVerbs { NodeVerbs(context: context) }
    var events: EventVerbs { EventVerbs(context: context) }
    var apiTokens: APITokenVerbs { APITokenVerbs(context: context) }
    var audit: AuditVerbs { AuditVerbs(core: context.core, audit: context.audit) }
}
