// The optional first line of a script: `#!lua flags=no-writes,allow-oom`.

struct Shebang {
    struct Invalid: Error {
        let message: String
    }

    private static let flags: Set<String> = [
        "no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys",
    ]

    /// The offset at which the Lua code starts: the shebang's line break, so that line numbers stay right, or else 0.
    private(set) var codeOffset = 0
    private(set) var declaresNoWrites = false

    init(of source: UnsafeRawBufferPointer) throws(Invalid) {
        guard source.starts(with: "#!".utf8) else { return }
        guard let end = source.prefix(Self.bytesMax).firstIndex(of: UInt8(ascii: "\n")) else {
            throw Invalid(message: "Invalid script shebang")
        }
        codeOffset = end
        let words = source[..<end].split { $0 <= UInt8(ascii: " ") }
            .map { String(decoding: $0, as: UTF8.self) }
        guard words[0] == "#!lua" else {
            throw Invalid(message: "Unexpected engine in script shebang: \(words[0])")
        }
        for option in words.dropFirst() {
            guard option.hasPrefix("flags=") else {
                throw Invalid(message: "Unknown lua shebang option: \(option)")
            }
            for flag in option.dropFirst("flags=".count).split(separator: ",") {
                guard Self.flags.contains(String(flag)) else {
                    throw Invalid(message: "Unexpected flag in script shebang: \(flag)")
                }
                if flag == "no-writes" { declaresNoWrites = true }
            }
        }
    }

    /// The most bytes in a shebang line. It needs a limit of its own, because it is parsed outside the limits of a run.
    private static let bytesMax = 1024
}
