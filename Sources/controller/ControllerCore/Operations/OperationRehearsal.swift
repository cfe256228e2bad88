// Predicts whether a request would be accepted, by submitting it to a copy of the controller.

import KVBase

public enum OperationRehearsal {
    /// Submits the request to a copy of the controller, and throws the error that it would get now. A dry run thus
    /// makes all the checks of a real run, including the checks that are not part of its plan.
    public static func run(_ request: OperationRequest, on controller: Controller, now: Instant)
        throws(DatabaseError)
    {
        var (copy, effects) = (controller, ControllerEffects())
        // No real request has this ID.
        let id = RequestID(.max)
        copy.step(.operationRequest(id, request), now: now, into: &effects)
        for case .operationResponse(id, .failure(let error)) in effects.list { throw error }
    }
}
