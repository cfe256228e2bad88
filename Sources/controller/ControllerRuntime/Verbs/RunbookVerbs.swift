import AdminAPI
import ClusterReports
import HealthCore
import KVBase

/// Handles the verb that shows a runbook, together with the current state of its alert or finding in this cluster.
struct RunbookVerbs {
    let context: AdminContext
    let health: HealthReporter
    private let jobs: ConsoleJobs

    init(context: AdminContext, health: HealthReporter) {
        self.context = context
        self.health = health
        jobs = ConsoleJobs(context.core.loop, instead: "the runbooks are served at /runbooks/")
    }

    func showRunbook(_ call: APICall<API.ShowRunbook>) throws(DatabaseError) {
        let request = call.request
        let subject = try context.views().subject(request)
        try jobs.run("runbook") { () throws(DatabaseError) -> Runbook in
            try RunbookPages.runbook(request.name)
        } _: { result in
            switch result {
            case .success(let runbook): show(runbook, about: subject, call)
            case .failure(let error): call.fail(error)
            }
        }
    }

    private func show(
        _ runbook: Runbook, about subject: EventSubject?, _ call: APICall<API.ShowRunbook>
    ) {
        context.ifKnown(subject, call.context) { views in
            let found = health.report(views)
            let matter = views.alertState(
                of: runbook.code, about: subject, findings: found.findings)
            call.succeed(RunbookView(runbook, matter, standing: views.progress(of:)))
        }
    }
}
