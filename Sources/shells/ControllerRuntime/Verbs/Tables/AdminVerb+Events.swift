// The handlers of calls about the decision log and the event log.

import AdminAPI
import SecurityCore

extension AdminVerb {
    static var events: [AdminVerb] {
        [
            AdminVerb("why", .viewer, .reads, ControllerServer.listDecisions),
            AdminVerb("story", .viewer, .reads, ControllerServer.tellStory),
            AdminVerb("story.compare", .viewer, .reads, ControllerServer.compareWithThen),
        ]
    }
}
