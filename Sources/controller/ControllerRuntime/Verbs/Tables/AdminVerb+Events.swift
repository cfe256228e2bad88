// The handlers of calls about the decision log, the event log and the metrics history.

import AdminAPI

extension AdminVerb {
    static var events: [AdminVerb] {
        [
            AdminVerb(API.ListDecisions.self, ControllerServer.listDecisions),
            AdminVerb(API.ListEvents.self, ControllerServer.listEvents),
            AdminVerb(API.CompareState.self, ControllerServer.compareState),
            AdminVerb(API.MetricSeries.self, ControllerServer.showSeries),
        ]
    }
}
