// The handlers of calls about the decision log, the event log and the metrics history.

import AdminAPI

extension AdminVerb {
    static var events: [AdminVerb] {
        [
            AdminVerb(API.ListDecisions.self) { $0.events.listDecisions },
            AdminVerb(API.ListEvents.self) { $0.events.listEvents },
            AdminVerb(API.CompareState.self) { $0.events.compareState },
            AdminVerb(API.MetricSeries.self) { $0.series.showSeries },
        ]
    }
}
