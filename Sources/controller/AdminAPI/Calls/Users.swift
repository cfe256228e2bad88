// Calls about users and their permissions.

import SecurityCore

extension API {
    public struct ListUsers: APIRequest {
        public typealias Response = UsersView
        public static let endpoint = Endpoint(
            "user.list", .viewer, .reads, "List users with their roles and permissions")

        public init() {}
    }

    public struct ChangeUser: APIRequest {
        public static let endpoint = Endpoint(
            "user.change", .admin, .changes, "Create or change a user")
        public var name: String
        /// Creates the user, who must not exist yet.
        public var isNew: Bool?
        public var enabled: Bool?
        /// `viewer`, `operator`, `admin` or `none`.
        public var role: String?
        /// The access rules to change, each as `[pattern, rights]`, where `rights` is a list of permissions with an
        /// optional scope, as in `UserView.Rule`. If it lists no permissions, as in an empty string or `@3`, the rule
        /// with that pattern and scope is removed.
        public var rules: [[String]]?
        /// How to change the user's passwords:
        /// - `only`: replace all of them with `secret`.
        /// - `beside`: keep the newest, and add `secret`.
        /// - `newest`: keep only the newest.
        /// - `none`: remove all of them.
        public var password: String?
        /// The new password's verifier (salted hash), in hexadecimal.
        public var secret: String?

        public init(
            name: String, isNew: Bool? = nil, enabled: Bool? = nil, role: String? = nil,
            rules: [[String]]? = nil, password: String? = nil, secret: String? = nil
        ) {
            self.name = name
            self.isNew = isNew
            self.enabled = enabled
            self.role = role
            self.rules = rules
            self.password = password
            self.secret = secret
        }
    }

    public struct RemoveUser: APIRequest {
        public static let endpoint = Endpoint("user.remove", .admin, .changes, "Remove a user")
        public var name: String

        public init(name: String) {
            self.name = name
        }
    }
}

public struct UsersView: Codable, Sendable {
    public var users: [UserView]

    public init(users: [UserView]) {
        self.users = users
    }
}

public struct UserView: Codable, Sendable {
    public struct Rule: Codable, Sendable {
        public var pattern: String
        /// Permissions, such as `read,write` or `all`. `@N` limits them to database N, and `@channels` to pub/sub.
        public var rights: String

        public init(pattern: String, rights: String) {
            self.pattern = pattern
            self.rights = rights
        }
    }

    public var name: String
    public var enabled: Bool
    /// The user's role in administration, or null for a user with data access only.
    public var role: Nullable<String>
    public var rules: [Rule]
    /// The number of valid passwords.
    public var passwords: Int

    public init(name: String, enabled: Bool, role: Nullable<String>, rules: [Rule], passwords: Int)
    {
        self.name = name
        self.enabled = enabled
        self.role = role
        self.rules = rules
        self.passwords = passwords
    }
}
