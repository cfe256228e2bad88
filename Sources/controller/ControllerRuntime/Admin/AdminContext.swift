import AdminAPI
import ClusterReports
import ControllerCore
import KVBase
import ShardCore

/// The dependencies that most verb handlers share, to read the cluster's state and submit requests to the core.
struct AdminContext {
    let core: CoreDriver
    let source: ViewSource
    let requests: PendingRequests
    let audit: AuditLog

    /// Returns the active controller's state. Throws on a standby.
    func controller() throws(DatabaseError) -> Controller { try core.requireController() }

    /// Returns the builder of API responses for the current state. Throws on a standby.
    func views() throws(DatabaseError) -> ClusterViews { try source.views() }

    /// Submits `request`, and responds to `call` with the new operation once it is stored.
    func submit<Request>(_ request: OperationRequest, _ call: APICall<Request>)
    where Request.Response == StartedView {
        requests.submit(request, call.context)
    }

    /// Submits a change that starts no operation, and responds to `call` once the change is stored.
    func submit<Request>(_ request: OperationRequest, _ call: APICall<Request>)
    where Request.Response == NothingView {
        requests.submit(request, call.context)
    }

    /// Calls `body` if the cluster's state or the audit log knows `subject`, such as a node or table, and otherwise
    /// fails the call. The audit log is searched last, because reading it needs the metadata store, which may be
    /// unavailable.
    func ifKnown(
        _ subject: EventSubject?, _ call: AdminCall, then body: @escaping (ClusterViews) -> Void
    ) {
        if let views = try? views(), (try? views.checkKnown(subject, [])) != nil {
            return body(views)
        }
        withCommands(call) { (views, commands) throws(DatabaseError) in
            try views.checkKnown(subject, commands)
            body(views)
        }
    }

    /// Reads the commands in the audit log and passes them to `body`, with the current `ClusterViews`. Fails the call
    /// if the log cannot be read or `body` throws.
    func withCommands(
        _ call: AdminCall,
        _ body: @escaping (ClusterViews, [AuditedCommandView]) throws(DatabaseError) -> Void
    ) {
        audit.commands(call) { commands in
            do throws(DatabaseError) { try body(try views(), commands) } catch { call.fail(error) }
        }
    }
}

extension ClusterViews {
    /// Returns the table with this name, preferring one that is not being dropped.
    func findTable(_ name: String) throws(DatabaseError) -> Table {
        let named = controller.tables.elements.filter { $0.name == name }
        guard let table = named.first(where: { $0.state != .dropping }) ?? named.first else {
            throw DatabaseError(
                .tableNotFound,
                "there is no table named \(name). An ordinary hash is not a table; tables come from"
                    + " kvctl table create")
        }
        return table
    }
}
