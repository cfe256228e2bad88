// The call that shows a runbook.

import AdminAPI
import ClusterReports
import ControllerCore
import HealthCore
import KVBase

extension ControllerServer {
    func showRunbook(_ call: APICall<API.ShowRunbook>) throws(DatabaseError) {
        let request = call.request
        let subject = try views().subject(request)
        try desk.runbooks.run("runbook") { () throws(DatabaseError) -> Runbook in
            try RunbookPages.runbook(request.name)
        } _: { [weak self] result in
            switch result {
            case .success(let runbook): self?.show(runbook, about: subject, call)
            case .failure(let error): call.fail(error)
            }
        }
    }

    private func show(
        _ runbook: Runbook, about subject: EventSubject?, _ call: APICall<API.ShowRunbook>
    ) {
        ifKnown(subject, call.context) { [unowned self] views in
            let found = health.report(self, views)
            let matter = views.matter(
                of: runbook.code, about: subject, told: call.request.words ?? "",
                findings: found.findings)
            call.succeed(RunbookView(runbook, matter, standing: views.standing(of:)))
        }
    }
}
