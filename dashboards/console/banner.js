// The health banner: the state and findings of `kvctl doctor`, in its order. It makes no judgement of its own, except
// that a missing or stale report is unknown.

import {call, Failure, resultOf} from './api.js';
import {badge, icon, tableLink} from './components.js';
import {h, name} from './dom.js';
import {runbook} from './runbook.js';
import {brief, capitalize, count, latency, moment, percent, several} from './words.js';

const STATES = {
    healthy: {label: 'Healthy', tone: 'good'},
    at_risk: {label: 'At risk', tone: 'warn'},
    degraded: {label: 'Degraded', tone: 'warn'},
    unavailable: {label: 'Unavailable', tone: 'bad'},
    unknown: {label: 'Unknown'},
};
/** @type {Record<string, Tone>} */
const SEVERITY_TONES = {critical: 'bad', warning: 'warn'};

/** A lost zone has a finding per node and group. The first ones name the cause. */
const EXPANDED_FINDINGS = 3;
const FINDINGS_PER_CODE = 10;
const MAX_LINKS = 8;
const HOST_DOWN = 'RK008';

/**
 * The health report. In a large outage the full one has megabytes, which is too much to poll.
 * @param {string} [subject] Only findings about this name.
 */
export const askHealth = (subject) => call('doctor', {subject, limit: FINDINGS_PER_CODE});

/** @type {(subject: {kind: string, name: string}, address: Address) => string | undefined} */
function subjectTarget({kind, name: id}, address) {
    switch (kind) {
    case 'node': return address.to('node', {node: id, kind: undefined});
    case 'router': return address.to('node', {node: id, kind});
    case 'zone': case 'host': case 'controller': return address.to('nodes', {node: undefined});
    case 'table': return address.to('table', {table: id});
    case 'group': case 'shard': return address.story({[kind]: id});
    case 'operation': return address.to('operations', {op: id});
    case 'client': return address.to('clients', {client: id});
    default: return undefined;
    }
}

/** Findings list a limited number of subjects, so the rest cannot be counted. */
const capped = (items, render) => [items.slice(0, MAX_LINKS).map(render), items.length > MAX_LINKS && h('span', {class: 'muted'}, 'and more')];

/** @type {(finding: any, address: Address) => HTMLElement} */
function findingRow(finding, address) {
    const subjects = (finding.subjects ?? []).filter((subject) => subjectTarget(subject, address));
    const link = (subject) => h('a', {class: 'tag', href: subjectTarget(subject, address)},
        subject.name.startsWith(subject.kind) ? '' : `${subject.kind} `, name(subject.name));
    return h('li', {class: 'finding-row', 'data-code': finding.code},
        badge(capitalize(finding.severity), SEVERITY_TONES[finding.severity]),
        h('div', {}, h('p', {class: 'tags'}, h('span', {title: finding.text}, brief(finding.text)), capped(subjects, link)),
            finding.advice && h('p', {class: 'muted'}, finding.advice)),
        h('span', {class: 'muted'}, finding.causedBy ? `caused by ${finding.causedBy}` : finding.since ? moment(finding.since) : ''),
        runbook(finding));
}

/** @type {(findings: any[], address: Address, omitted?: number) => Content} */
export function findingList(findings, address, omitted = 0) {
    const isProblem = (finding) => finding.severity !== 'notice';
    // The finding about a dead host already names its daemons.
    const separate = findings.filter((finding, index) => !index || finding.causedBy !== HOST_DOWN);
    const expanded = separate.slice(0, Math.max(1, Math.min(EXPANDED_FINDINGS, separate.filter(isProblem).length)));
    const rest = findings.filter((finding) => !expanded.includes(finding));
    const rows = (shown) => h('ul', {}, shown.map((finding) => findingRow(finding, address)));
    return [
        rows(expanded),
        rest.length > 0 && h('details', {'data-key': 'more'},
            h('summary', {}, several(rest.length + omitted, rest.some(isProblem) ? 'more finding' : 'more notice')), rows(rest),
            omitted > 0 && h('p', {class: 'empty'}, h('code', {}, 'kvctl doctor'), ` lists ${omitted} more`)),
    ];
}

/** @type {(findings: any[], address: Address, omitted?: number) => Content} */
function affectedTables(findings, address, omitted) {
    const tables = new Set(findings.filter((finding) => finding.severity === 'critical').flatMap((finding) => finding.subjects ?? [])
        .filter((subject) => subject.kind === 'table').map((subject) => subject.name));
    return tables.size > 0 && h('p', {class: 'tags affected'}, omitted ? 'Affected tables include:' : 'Affected tables:', capped([...tables], (table) => tableLink(address, table)));
}

/** @param {{requests: number, errors: number, p99?: number}} [clients] */
function clientFigures(clients) {
    const {requests, errors, p99} = clients ?? {};
    const figure = (id, label, text, tone) => h('div', {}, h('dt', {}, label), h('dd', {class: tone, 'data-figure': id}, clients ? text : 'Unknown'));
    return h('dl', {class: 'figures', title: 'Measured at the routers over the last 10 seconds'},
        figure('requests', 'Requests/s', count(requests)),
        figure('errors', 'Error rate', requests || errors ? percent(errors / Math.max(requests, errors) * 100) : '-', errors ? 'bad' : undefined),
        figure('p99', 'p99 latency', latency(p99)));
}

/**
 * @param {Responses} data With `doctor` and `overview`.
 * @param {View} view
 */
export function banner(data, view) {
    if (!data.doctor && !view.isStale) return h('section', {class: 'banner waiting', 'data-key': 'banner'}, h('div', {class: 'headline'}, 'Checking health…'));
    const report = view.isStale ? undefined : resultOf(data.doctor);
    const health = report?.health in STATES ? report.health : 'unknown';
    const {label, tone} = STATES[health];
    const reason = report ? report.summary : data.doctor instanceof Failure ? data.doctor.message : 'no recent response from the active controller';
    const findings = report?.findings ?? [];
    return h('section', {class: 'banner', 'data-key': 'banner', 'data-health': health, 'data-tone': tone},
        h('div', {class: 'headline'}, icon(tone ?? 'question'),
            h('div', {},
                h('h1', {}, label, health !== 'healthy' && [report?.since ? ` since ${moment(report.since)}` : '', reason && `: ${brief(reason, 160)}`]),
                affectedTables(findings, view.address, report?.omitted)),
            data.overview && clientFigures(view.isStale ? undefined : data.overview.clients)),
        findingList(findings, view.address, report?.omitted));
}
