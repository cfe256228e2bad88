// Stores and logs changes of router membership.

import KVBase

extension Controller {
    mutating func handle(_ event: RouterEvent, now: Instant, into effects: inout ControllerEffects)
    {
        guard isActive else { return }
        routers.handle(event, now: now, wallClock: wallClock(now))
        for member in routers.expire(after: runtime.time(.routersRemoveAfter), now: now) {
            decide(
                "removed router \(member.identity.name): \(member.state) for longer than "
                    + RuntimeSetting.routersRemoveAfter.name,
                event: .plain(.daemonsChanged), kind: .daemon, now: now, into: &effects)
        }
        let transaction = routers.takeChanges(at: formatVersion)
        if !transaction.changes.isEmpty { store(transaction, then: .nothing, into: &effects) }
    }

    mutating func removeRouter(
        _ name: String, _ request: RequestID, now: Instant, into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        try routers.remove(named: name)
        decide(
            "the operator removed router \(name)", event: .plain(.daemonsChanged), kind: .daemon,
            now: now, into: &effects)
        store(routers.takeChanges(at: formatVersion), then: .response(request), into: &effects)
    }
}
