/// The operator's consent to an action, given by `--yes` or by typing a word at the terminal.
struct Confirmation {
    /// Whether consent was given in advance.
    let isGiven: Bool
    var canPrompt = Terminal.inputIsTTY
    /// Prints `impact`, which describes what the action destroys, and returns whether the operator typed `word`.
    var prompt: (_ impact: String, _ word: String) -> Bool = Terminal.confirms

    /// Asks the operator to confirm the action that `impact` describes by typing `word`, unless consent was given in
    /// advance. Throws if the operator does not, or if there is no terminal to ask on.
    func require(_ impact: String, word: String) throws(Failure) {
        guard !isGiven else { return }
        guard canPrompt else {
            throw Failure(
                .refused, "\(impact): this needs --yes when standard input is not a terminal")
        }
        guard prompt(impact, word) else {
            throw Failure(.refused, "not confirmed: nothing was done")
        }
    }
}

extension Invocation {
    var confirmation: Confirmation { Confirmation(isGiven: has("yes")) }
}

extension Flag {
    static let yes = Flag.toggle("yes", "do not ask for confirmation")
}
