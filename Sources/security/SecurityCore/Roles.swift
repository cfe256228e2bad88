// Who operates the cluster.

extension SecurityState {
    /// What somebody may do with the cluster who has proven to be that; nil: nothing.
    public func role(of identity: Identity) -> OperatorRole? {
        switch identity.kind {
        case .user: user(named: identity.name).flatMap { $0.isEnabled ? $0.role : nil }
        // Root on a controller's machine, who can make any user.
        case .controller: .admin
        case .node, .router: nil
        }
    }
}
