import KVBase

/// The declaration of a setting. `name` is `section.key`, in lower case with hyphens; it is `key`
/// under `[section]` in the file, `PROGRAM_SECTION_KEY` in the environment and `--section-key` on
/// the command line.
public struct Setting: Sendable {
    public enum Kind: Sendable {
        case string
        case integer(ClosedRange<Int>)
        /// A number of bytes: `64KiB`, `1.5GB`, `4Gi`.
        case bytes(ClosedRange<Int>)
        /// A length of time: `250ms`, `10s`, `1.5h`, `1h30m`.
        case duration(ClosedRange<Nanoseconds>)
        /// `host:port`, `[v6]:port`.
        case address
        case boolean
        /// A path of the file system; relative ones are relative to the working directory.
        case path
        /// A value that must be one of the given words, in any letter case.
        case choice([String])
        /// Comma-separated values. In the file, the key may also be repeated.
        case list
        case addressList
    }

    public let name: String
    /// An alternative name that the file, environment, flags and credentials also accept. Code, reports and metrics use
    /// `name` only.
    public let alias: String?
    public let kind: Kind
    /// The default, as a user would write it; nil if the setting has no value unless given.
    public let defaultValue: String?
    public let isRequired: Bool
    /// Whether the value is never shown. A secret may also come from a systemd credential.
    public let isSecret: Bool
    /// Whether the value may come from a systemd credential: the file named like the setting in
    /// `CREDENTIALS_DIRECTORY`. A path setting gets the file's path, and any other its content.
    public let isCredential: Bool
    /// Whether a reload applies the setting. Otherwise it takes effect at the next start.
    public let reloads: Bool
    /// The one-sentence description for `--help`.
    public let help: String

    public init(
        _ name: String, _ kind: Kind, default defaultValue: String? = nil, required: Bool = false,
        secret isSecret: Bool = false, credential isCredential: Bool = false, reloads: Bool = false,
        alias: String? = nil, help: String
    ) {
        self.name = name
        self.alias = alias
        self.kind = kind
        self.defaultValue = defaultValue
        isRequired = required
        self.isSecret = isSecret
        self.isCredential = isSecret || isCredential
        self.reloads = reloads
        self.help = help
    }

    /// The setting's command-line flag, such as `--listen-rpc` for `listen.rpc`.
    public var flag: String { Spelling(name: name).flag }

    /// The setting's environment variable, such as `KVNODE_LISTEN_RPC` for `listen.rpc` of
    /// `kvnode`.
    public func variable(program: String) -> String {
        Spelling(name: name).variable(program: program)
    }

    /// A setting's name or alias, with its forms as a flag, an environment variable, and a section and key in the file.
    public struct Spelling {
        public let name: String

        public var flag: String { "--" + name.replacing(".", with: "-") }

        public func variable(program: String) -> String {
            "\(program)_\(name)".uppercased().replacing(".", with: "_").replacing("-", with: "_")
        }

        public var section: String {
            guard let dot = name.firstIndex(of: ".") else { return "" }
            return String(name[..<dot])
        }

        public var key: String {
            guard let dot = name.firstIndex(of: ".") else { return name }
            return String(name[name.index(after: dot)...])
        }
    }

    /// The name, then the alias if there is one.
    public var spellings: [Spelling] { [name, alias].compactMap { $0.map(Spelling.init) } }

    public func hasName(_ text: String) -> Bool { text == name || text == alias }

    public func hasFlag(_ text: String) -> Bool { spellings.contains { $0.flag == text } }

    public var isList: Bool {
        switch kind {
        case .list, .addressList: true
        default: false
        }
    }

    /// Whether `word` is unmistakably an element of this list setting: an address, or an absolute path or URL.
    func isElement(_ word: Substring) -> Bool {
        switch kind {
        case .addressList: SettingValue.isAddress(String(word))
        case .list: word.hasPrefix("/") || word.contains("://")
        default: false
        }
    }

    public var isPath: Bool {
        if case .path = kind { true } else { false }
    }

    public var isBoolean: Bool {
        if case .boolean = kind { true } else { false }
    }

    /// What to write for the value, in `--help`.
    public var placeholder: String {
        switch kind {
        case .string: "TEXT"
        case .integer: "N"
        case .bytes: "BYTES"
        case .duration: "DURATION"
        case .address: "HOST:PORT"
        case .boolean: "true|false"
        case .path: "PATH"
        case .choice(let words): words.joined(separator: "|")
        case .list: "A,B,..."
        case .addressList: "HOST:PORT,..."
        }
    }
}
