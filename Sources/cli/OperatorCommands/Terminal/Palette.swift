import Glibc

/// Colors terminal text by status: green for good, yellow for warnings, red for bad. Without `isOn`, text is unchanged.
struct Palette {
    let isOn: Bool

    func good(_ text: String) -> String { paint(text, "32") }
    func warning(_ text: String) -> String { paint(text, "33") }
    func bad(_ text: String) -> String { paint(text, "31") }
    func strong(_ text: String) -> String { paint(text, "1") }

    /// Colors a state name: green for states such as `up`, yellow for `degraded`, red for `down`. Unknown names are
    /// unchanged.
    func state(_ word: String) -> String {
        switch word {
        case "up", "healthy", "active", "leader", "running", "spare", "follower": good(word)
        case "ill", "suspect", "degraded", "draining", "drained", "restoring", "lagging", "learner",
            "candidate", "starting", "at risk", "unknown":
            warning(word)
        case "down", "unavailable", "uncontrolled", "failed", "unreachable", "died": bad(word)
        default: word
        }
    }

    private func paint(_ text: String, _ code: String) -> String {
        isOn ? TerminalFilter.style(code) + text + TerminalFilter.style("0") : text
    }
}

extension Palette {
    /// Enables color if standard output is a terminal, unless NO_COLOR or `--no-color` is set.
    init(_ invocation: Invocation) {
        let forbidden = getenv("NO_COLOR").map { $0.pointee != 0 } ?? false
        isOn = Terminal.outputIsTTY && !forbidden && !invocation.has("no-color")
    }
}
