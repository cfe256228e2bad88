// The verbs about operations and decisions.

import ControllerCore
import EventLoop
import KVBase
import RPC
import ShardCore

extension ControllerServer {
    /// Starts an operation of a verb that has plans, or shows its plan.
    func startPlanned(_ call: AdminCall) throws(DatabaseError) {
        let views = try views()
        let operation = try planned(call.verb, call.arguments, views)
        guard call.isDry else { return submit(operation, call) }
        call.succeed(try views.plan(operation))
    }

    func endDrain(_ call: AdminCall) throws(DatabaseError) {
        submit(.endDrain(node: try required(call.arguments.node, "node")), call)
    }

    func releaseStranded(_ call: AdminCall) throws(DatabaseError) {
        submit(.release(GroupID(try required(call.arguments.group, "group"))), call)
    }

    func listOperations(_ call: AdminCall) throws(DatabaseError) {
        call.succeed(OperationsView(operations: try views().operations()))
    }

    func showOperation(_ call: AdminCall) throws(DatabaseError) {
        let id = try operation(call)
        guard let view = try views().operation(id) else {
            throw DatabaseError(.refused, "there is no operation \(id); see: kvctl ops list")
        }
        call.succeed(StartedView(operation: view))
    }

    func cancelOperation(_ call: AdminCall) throws(DatabaseError) {
        submit(.cancel(try operation(call)), call)
    }

    func pauseOperation(_ call: AdminCall) throws(DatabaseError) {
        submit(.pause(try operation(call)), call)
    }

    func resumeOperation(_ call: AdminCall) throws(DatabaseError) {
        submit(.resume(try operation(call)), call)
    }

    func reverseOperation(_ call: AdminCall) throws(DatabaseError) {
        submit(.reverse(try operation(call)), call)
    }

    /// Starts what a rule proposed, or shows what that would do now.
    func applyProposal(_ call: AdminCall) throws(DatabaseError) {
        let id = try operation(call)
        guard call.isDry else { return submit(.apply(id), call) }
        let views = try views()
        var plan = try views.plan(try views.controller.proposed(id))
        plan.grounds = views.operation(id)?.reason
        call.succeed(plan)
    }

    /// Does what a plan says, unless what it rests on has changed.
    func applyPlan(_ call: AdminCall) throws(DatabaseError) {
        let plan = try plan(in: call.body)
        if let verb = verbs.first(where: { $0.name == plan.verb }),
            let refusal = refusal(of: verb, to: call.caller.speaker)
        {
            throw refusal
        }
        let views = try views()
        guard plan.plan == PlanDocument.version else {
            throw DatabaseError(
                .refused,
                "this controller takes plans of version \(PlanDocument.version), not \(plan.plan)")
        }
        try check(plan.basis.changes(until: views.current(plan.basis)))
        let operation = try planned(plan.verb, plan.arguments, views)
        let anew = try views.plan(operation).request.basis
        // What the plan leaves out counts as changed too: nobody gets past this by deleting lines.
        try check(
            anew.changes(until: plan.basis).isEmpty
                ? [] : ["a plan made now rests on other records"])
        try check(plan.basis.choices(otherThanIn: anew))
        submit(operation, call)
    }

    func plan(in bytes: Bytes) throws(DatabaseError) -> PlanRequest {
        do {
            let request: ApplyRequest = try AdminJSON.decode(bytes)
            return request.arguments.plan
        } catch {
            throw DatabaseError(
                .invalidRequest, "this is no plan; make one with --dry-run -o json")
        }
    }

    private func check(_ changes: [String]) throws(DatabaseError) {
        guard !changes.isEmpty else { return }
        throw DatabaseError(
            .refused,
            "the plan does not hold any more: \(changes.joined(separator: "; ")); make a new one with "
                + "--dry-run")
    }

    /// The request of a verb that `startPlanned` answers.
    private func planned(
        _ verb: String, _ arguments: AdminRequest.Arguments, _ views: ClusterViews
    ) throws(DatabaseError) -> OperationRequest {
        let group = arguments.group.map { GroupID($0) }
        let isNamed = arguments.chosen != true
        switch verb {
        case "replace":
            return .replace(
                node: try required(arguments.node, "node"), group: group, with: arguments.with,
                isNamed: isNamed)
        case "replica.add":
            return .addReplica(
                try required(group, "group"), on: arguments.node, isNamed: isNamed)
        case "group.revive":
            return .revive(try required(group, "group"), from: arguments.node)
        case "drain": return .drain(node: try required(arguments.node, "node"))
        case "rebalance": return .rebalance
        case "transfer":
            return .transfer(
                try required(group, "group"), node: try required(arguments.node, "node"))
        case "move":
            return .move(try shard(arguments), to: try target(arguments.to ?? "any", isNamed))
        case "merge": return .merge(try shard(arguments))
        case "split":
            let table = try find(try required(arguments.table, "table"), views.controller)
            var split = SplitRequest(table: table.name, shard: arguments.shard.map { ShardID($0) })
            if let text = arguments.at {
                split.at = try KeyText.cut(text, of: table.partitioning)
            }
            split.to = arguments.to == "none" ? nil : try target(arguments.to ?? "any", isNamed)
            return .split(split)
        default: throw DatabaseError(.invalidRequest, "there are no plans to \(verb)")
        }
    }

    private func target(_ text: String, _ isNamed: Bool) throws(DatabaseError) -> MoveTarget {
        switch text {
        case "any": return .any
        case "new": return .new
        default:
            guard let number = UInt32(text), number > 0 else {
                throw DatabaseError(
                    .invalidRequest, "to is the number of a group or new, not '\(text)'")
            }
            return isNamed ? .group(GroupID(number)) : .found(GroupID(number))
        }
    }

    func listDecisions(_ call: AdminCall) throws(DatabaseError) {
        let views = try views()
        let subject = try views.subject(call.arguments)
        let found = views.decisions(about: subject, limit: call.limit(max: 1_000)) {
            call.isAsked($0)
        }
        // What was there once is still told of.
        ifKnown(found.decisions.isEmpty ? subject : nil, call) { _ in call.succeed(found) }
    }

    private func operation(_ call: AdminCall) throws(DatabaseError) -> OperationID {
        OperationID(try required(call.arguments.operation, "operation"))
    }

    private func shard(_ arguments: AdminRequest.Arguments) throws(DatabaseError) -> ShardID {
        ShardID(try required(arguments.shard, "shard"))
    }

    /// For a change that starts no operation. Responds once the change is stored.
    func submit<Request>(_ request: OperationRequest, _ call: APICall<Request>)
    where Request.Response == NothingView {
        submit(request, call.context)
    }

    func submit(_ request: OperationRequest, _ call: AdminCall) {
        step(.operationRequest(operationRequest(from: call.caller, call.token), request))
    }

    func operationAnswer(
        _ result: Result<OperationID, DatabaseError>, _ token: UInt32,
        of caller: any AdminCaller
    ) {
        switch result {
        case .failure(let error): caller.adminFailure(token, error)
        case .success(let id):
            guard let controller else { return }
            let view = views(of: controller).operation(id)
            caller.adminSuccess(token, StartedView(operation: view))
        }
    }
}
