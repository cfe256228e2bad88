extension SecurityState {
    /// Returns the operator role of an authenticated identity, or nil if it has none.
    public func role(of identity: Identity) -> OperatorRole? {
        switch identity.kind {
        case .user: user(named: identity.name).flatMap { $0.isEnabled ? $0.role : nil }
        // This is root on a controller's machine, who could create any user anyway.
        case .controller: .admin
        case .node, .router: nil
        }
    }
}
