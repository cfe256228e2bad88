// The line of standard error that shows what a command is doing.

/// Each text replaces the previous one. Nothing is written unless standard error is a terminal.
enum ProgressLine {
    static func show(_ text: String) {
        if Terminal.errorIsTTY { Terminal.redrawMessage(text) }
    }

    static func clear() { show("") }
}
