// The checks themselves, as functions from text to complaints, so that they can be tested too.

enum ArchitectureChecks {
    /// Everything wrong with one file of `target`.
    static func complaints(
        about text: String, path: String, target: String, layers: Layers
    ) -> [String] {
        let source = SourceText(text)
        var found = imports(of: source, target: target, layers: layers)
        if layers.isCore(target) { found += forbiddenConstructs(in: source, at: path) }
        found += looseEnds(in: source)
        return found.map { "\(path):\($0)" }
    }

    private static func imports(
        of source: SourceText, target: String, layers: Layers
    ) -> [String] {
        let isTest = target.hasSuffix("Tests")
        return source.imports.compactMap { module, line in
            if let owner = Rules.ownerOfCModule[module] {
                return owner == target ? nil : "\(line): only \(owner) may import \(module)"
            }
            if Rules.foundationModules.contains(module) {
                return isTest || Rules.foundationUsers.contains(target)
                    ? nil : "\(line): \(target) must do without \(module)"
            }
            if module == "Testing" {
                return isTest ? nil : "\(line): Testing belongs to tests"
            }
            if Rules.systemModules.contains(module) {
                return layers.isPure(target)
                    ? "\(line): \(target) is pure and must do without \(module)" : nil
            }
            guard let isAllowed = layers.allow(target, toUse: module) else {
                return "\(line): unknown module \(module)"
            }
            return isAllowed ? nil : "\(line): the layers do not let \(target) import \(module)"
        }
    }

    private static func forbiddenConstructs(in source: SourceText, at path: String) -> [String] {
        let exempt = Rules.mayUseDouble.contains(path) ? "Double" : nil
        return Rules.forbiddenInCores.filter { $0.word != exempt }.flatMap { word, why in
            source.lines(containing: word).map { "\($0): \(word) in a core: \(why)" }
        }
    }

    private static func looseEnds(in source: SourceText) -> [String] {
        // Put together, so that this file may be checked as well.
        ["TO" + "DO", "FIX" + "ME", "XX" + "X"].flatMap { word in
            source.lines.enumerated().filter { SourceText.contains($0.element, word) }.map {
                "\($0.offset + 1): \(word): finish it, or write it down as an issue"
            }
        }
    }
}
