/// A broken guarantee, as clients see it.
public struct ClientViolation: Error, CustomStringConvertible, Sendable {
    public enum Rule: Sendable {
        /// A wrong reply.
        case history
        /// An error or a missing reply that no fault explains.
        case service
    }

    public let rule: Rule
    public let description: String

    init(_ rule: Rule, _ description: String) {
        (self.rule, self.description) = (rule, description)
    }
}
