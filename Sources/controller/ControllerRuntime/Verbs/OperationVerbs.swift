import AdminAPI
import ClusterReports
import ControllerCore
import KVBase
import SecurityCore
import ShardCore
import Trust

/// The part of a `PlanDocument` that applying it needs.
private struct SavedPlan: Decodable {
    var plan: Int
    var verb: String
    var arguments: [String: JSONValue]
    var basis: PlanBasis
}

/// Handles the verbs that plan, start and control operations.
struct OperationVerbs {
    let context: AdminContext
    let splitChecks: SplitChecks
    let keyring: Keyring

    /// Starts the operation that the call requests or, for a dry run, responds with its plan.
    func startPlanned(_ call: APICall<some PlacementRequest>) throws(DatabaseError) {
        let views = try context.views()
        let operation = try call.request.operation(in: views)
        guard call.isDry else { return context.submit(operation, call) }
        try finishDryRun(of: operation, with: try views.plan(operation), call)
    }

    /// Responds to a dry run with `plan` if the controller would accept the request. For a split of the still unsplit
    /// `_keys` table, it first asks the shard's leader too, and adds a warning to the plan if the leader gives no
    /// answer.
    private func finishDryRun<Request: PlannableRequest>(
        of request: OperationRequest, with plan: PlanDocument, _ call: APICall<Request>
    ) throws(DatabaseError) where Request.Plan == PlanDocument {
        let views = try context.views()
        try OperationRehearsal.run(request, on: views.controller, now: views.now)
        // Only an undivided `_keys` can have pages that a split would separate from their keys.
        guard plan.verb == API.Split.endpoint.verb, let shard = plan.basis.shards.first,
            shard.table == Table.keyspace, shard.start.isEmpty, shard.end == nil
        else { return call.succeed(plan: plan) }
        splitChecks.check(ShardID(shard.id)) { verdict in
            switch verdict {
            case .accepted: call.succeed(plan: plan)
            case .refused(let error):
                call.fail(DatabaseError(.refused, "the split would be refused: \(error.message)"))
            case .unknown:
                var plan = plan
                let caveat =
                    "the split fails if the table holds large hashes, lists, sets, sorted sets or streams, "
                    + "which was not checked: its leader did not respond in time"
                plan.warning = [caveat, plan.warning].compactMap(\.self).joined(separator: "; ")
                call.succeed(plan: plan)
            }
        }
    }

    func endDrain(_ call: APICall<API.EndDrain>) throws(DatabaseError) {
        context.submit(.endDrain(node: call.request.node), call)
    }

    func releaseStranded(_ call: APICall<API.ReleaseGroup>) throws(DatabaseError) {
        context.submit(.release(GroupID(call.request.group)), call)
    }

    func listOperations(_ call: APICall<API.ListOperations>) throws(DatabaseError) {
        call.succeed(OperationsView(operations: try context.views().operations()))
    }

    func showOperation(_ call: APICall<API.ShowOperation>) throws(DatabaseError) {
        let id = OperationID(call.request.operation)
        guard let view = try context.views().operation(id) else {
            throw DatabaseError(.refused, "there is no operation \(id); see: kvctl ops list")
        }
        call.succeed(StartedView(operation: view))
    }

    func cancelOperation(_ call: APICall<API.CancelOperation>) throws(DatabaseError) {
        context.submit(.cancel(OperationID(call.request.operation)), call)
    }

    func pauseOperation(_ call: APICall<API.PauseOperation>) throws(DatabaseError) {
        context.submit(.pause(OperationID(call.request.operation)), call)
    }

    func resumeOperation(_ call: APICall<API.ResumeOperation>) throws(DatabaseError) {
        context.submit(.resume(OperationID(call.request.operation)), call)
    }

    func reverseOperation(_ call: APICall<API.ReverseOperation>) throws(DatabaseError) {
        context.submit(.reverse(OperationID(call.request.operation)), call)
    }

    /// Starts the operation that a rule proposed or, for a dry run, responds with its plan as of now.
    func applyProposal(_ call: APICall<API.ApplyProposal>) throws(DatabaseError) {
        let id = OperationID(call.request.operation)
        guard call.isDry else { return context.submit(.apply(id), call) }
        let views = try context.views()
        var plan = try views.plan(try views.controller.proposed(id))
        plan.grounds = views.operation(id)?.reason
        try finishDryRun(of: .apply(id), with: plan, call)
    }

    /// Starts the operation of a saved plan, unless the state that it was based on has changed.
    func applyPlan(_ call: APICall<API.ApplyPlan>) throws(DatabaseError) {
        guard let plan: SavedPlan = try? AdminJSON.decode(AdminJSON.encode(call.request.plan))
        else {
            throw DatabaseError(
                .invalidRequest,
                "the argument plan is not a plan; create one with --dry-run -o json")
        }
        let verb = AdminVerb.all.first { $0.name == plan.verb }
        if let verb,
            let refusal = keyring.state.refusal(of: verb.endpoint, to: call.caller.principal)
        {
            throw refusal
        }
        let views = try context.views()
        guard plan.plan == PlanDocument.version else {
            throw DatabaseError(
                .refused,
                "this controller supports plans of version \(PlanDocument.version), not \(plan.plan)"
            )
        }
        try check(plan.basis.changes(until: views.current(plan.basis)))
        guard let type = verb?.requestType as? any PlacementRequest.Type else {
            throw DatabaseError(.invalidRequest, "\(plan.verb) cannot be applied from a plan")
        }
        let operation = try type.init(arguments: .object(plan.arguments)).operation(in: views)
        let current = try views.plan(operation).basis
        // Omitted records count as changed, so editing the plan cannot bypass the check.
        try check(
            current.changes(until: plan.basis).isEmpty
                ? [] : ["a new plan would involve other shards or groups"])
        try check(plan.basis.choices(otherThanIn: current))
        context.submit(operation, call)
    }

    private func check(_ changes: [String]) throws(DatabaseError) {
        guard !changes.isEmpty else { return }
        throw DatabaseError(
            .refused,
            "the plan is out of date: \(changes.joined(separator: "; ")); make a new one with "
                + "--dry-run")
    }
}
