/// Shows progress on standard error if that is a terminal. Each text replaces the previous one.
enum ProgressLine {
    static func show(_ text: String) {
        if Terminal.errorIsTTY { Terminal.redrawMessage(text) }
    }

    static func clear() { show("") }
}
