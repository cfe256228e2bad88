/// Parses a script in which commands are separated by commas, and words by spaces. Scripts can hold megabytes, so this
/// is not in a test module, which is unoptimized.
public func commands(_ script: String) -> [[String]] {
    script.utf8.split(separator: UInt8(ascii: ",")).map { command in
        command.split(separator: UInt8(ascii: " ")).map { String(Substring($0)) }
    }
}
