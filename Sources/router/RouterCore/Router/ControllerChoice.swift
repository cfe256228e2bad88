import KVBase

/// Chooses the controller for a router's requests, preferring the one that is active in the highest term. Controllers
/// are identified by their position in the `controllers` setting.
public struct ControllerChoice {
    /// The index of the controller that last announced that it is active, or sent a map; nil if there is none, or it
    /// has since disconnected or become a standby.
    public private(set) var active: Int?
    /// For each connected controller, the term in which it claims to be active; `Term.none` for a standby.
    private var claims: [Term?]
    /// The highest term seen. After a metadata restore a controller of an earlier term may be active, but no node obeys it.
    private var highestTerm = Term.none
    private var preferred = 0

    public init(count: Int) { claims = Array(repeating: nil, count: count) }

    public var hasCandidate: Bool { claims.indices.contains(where: isCandidate) }

    /// The index of the controller to send requests to; nil if the preferred controller is disconnected, or claims to
    /// be active in an outdated term.
    public var target: Int? { isCandidate(preferred) ? preferred : nil }

    public mutating func didConnect(_ index: Int) {
        claims[index] = Term.none
        if target == nil { preferred = index }
    }

    public mutating func didDisconnect(_ index: Int) {
        claims[index] = nil
        if active == index { active = nil }
    }

    /// Records that controller `index` claims to be active, unless a higher term is known. Returns whether `active`
    /// changed. `term` is nil if the controller's release is too old to send it.
    public mutating func didClaimActive(_ index: Int, term: Term?) -> Bool {
        let term = term ?? highestTerm
        claims[index] = term
        guard term >= highestTerm else {
            if preferred == index { preferNext() }
            return false
        }
        highestTerm = term
        preferred = index
        return exchange(&active, with: index) != index
    }

    public mutating func didStandBy(_ index: Int) {
        claims[index] = Term.none
        if active == index { active = nil }
        if preferred == index { preferNext() }
    }

    /// Moves the preference, round-robin, to the next controller that is connected and does not claim an outdated term.
    public mutating func preferNext() {
        let order = claims.indices.map { (preferred + 1 + $0) % claims.count }
        preferred = order.first(where: isCandidate) ?? preferred
    }

    private func isCandidate(_ index: Int) -> Bool {
        claims[index].map { $0 == Term.none || $0 >= highestTerm } ?? false
    }
}
