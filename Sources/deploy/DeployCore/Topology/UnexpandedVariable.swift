/// Recognizes the variables of shells and templates, which a topology file does not expand.
public enum UnexpandedVariable {
    /// Returns whether `text` contains `$X`, `${X}`, `$(X)` or `{{ x }}`.
    public static func occurs(in text: String) -> Bool {
        zip(text, text.dropFirst()).contains {
            $0 == "$" && ($1.isLetter || "_{(".contains($1)) || $0 == "{" && $1 == "{"
        }
    }
}
