// The Backups page: the state of the data and metadata backups, recovery windows and related operations.

import {call, Failure} from './api.js';
import {askHealth} from './banner.js';
import {changeButton} from './change.js';
import {badge, card, dataTable, empty, nodeLink, pageHeader, properties, tableLink, tile, tiles} from './components.js';
import {h, name} from './dom.js';
import {BACKUP_PROBLEMS, backupProblem, findingsCard} from './findings.js';
import {operationLink, operationTable} from './operation.js';
import {bytes, duration, list, moment, several} from './words.js';

const OPERATION_KINDS = ['backup', 'verifyBackup', 'restore', 'backupData', 'verifyData', 'restoreTable', 'drill'];
const FINDINGS = [...Object.values(BACKUP_PROBLEMS).flatMap(Object.keys), 'RK067', 'RK068'];
const NOT_CONFIGURED = Object.freeze({});
const JOB_POLL_MILLIS = 500;

function ask() {
    const overview = call('overview');
    const statusOf = (flag, verb) => overview.then(async ({backup, now}) => backup[flag] ? {...await call(verb), now} : NOT_CONFIGURED);
    return {
        records: statusOf('dataConfigured', 'data-backup.status'), metadata: statusOf('metadataConfigured', 'backup.status'),
        doctor: askHealth(), operations: call('ops.list'),
    };
}

/**
 * @param {{records?: Object, metadata?: Object, doctor?: Object, operations?: Object}} data
 * @param {View} view
 */
function render({records, metadata, doctor, operations}, view) {
    const action = (label, verb) => changeButton(view, label, {verb, given: {}});
    const part = (title, key, status, details, actions) => card(title, {key, actions: status?.destination ? actions : undefined},
        view.part(status, () => status === NOT_CONFIGURED ? setupHint() : details(status)));
    return [
        pageHeader('Backups'),
        findingsCard(doctor, ({code}) => FINDINGS.includes(code), view),
        tiles(
            statusTile('Data backup', records, doctor, 'data', ({recoveryPoint}) => recoveryPoint),
            statusTile('Metadata backup', metadata, doctor, 'metadata', ({revision, lagSeconds, now}) => revision && now - lagSeconds * 1_000),
            records?.destination ? [trialTile('Last data verification', records.lastVerify, view), trialTile('Last restore drill', records.lastDrill, view)] : []),
        h('div', {class: 'columns', 'data-key': 'parts'},
            part('Data', 'data', records, dataDetails,
                [action('Back up now', 'data-backup.now'), action('Verify', 'data-backup.verify'), action('Run drill', 'data-backup.drill')]),
            part('Metadata', 'metadata', metadata, metadataDetails, [action('Back up now', 'backup.now'), action('Verify', 'backup.verify')])),
        records?.destination ? [recoveryWindows(view), uploads(records, view)] : [],
        card('Backup and restore operations', {key: 'operations'}, view.part(operations, (response) => operationTable(view,
            response.operations.filter(({kind}) => OPERATION_KINDS.includes(kind)).reverse(), {pageSize: 10, emptyText: 'No recent operations.'}))),
    ];
}

const setupHint = () => empty(['Set ', h('code', {}, 'backup.destination'), ' on all nodes and controllers. ',
    h('a', {href: '../runbooks/backup.md', target: '_blank'}, 'Setup guide')]);

/**
 * @param {string} label
 * @param {Object|undefined} status
 * @param {Object|undefined} doctor
 * @param {'data' | 'metadata'} backup
 * @param {(status: Object) => number} recoveryPoint Unix milliseconds; 0 for none.
 */
function statusTile(label, status, doctor, backup, recoveryPoint) {
    if (status === NOT_CONFIGURED) return tile(label, 'Not configured', {tone: 'warn'});
    if (!status?.destination || !doctor?.findings) return tile(label, undefined);
    const point = recoveryPoint(status);
    const isFailing = status.problem || status.nodes?.some(({problem}) => problem);
    const problem = backupProblem(doctor, backup);
    /** @type {[string, Tone]} */
    const [text, tone] = isFailing ? ['Failing', 'bad'] : problem ? [problem.label, problem.tone]
        : !point || status.gap ? ['Incomplete', 'warn'] : ['Up to date', 'good'];
    return tile(label, text, {tone, detail: point ? `Recovery point ${moment(point)}` : 'No recovery point'});
}

const trialTile = (label, trial, {address}) => !trial ? tile(label, 'None') : tile(label, trial.succeeded ? 'Passed' : 'Failed',
    {tone: trial.succeeded ? 'good' : 'bad', detail: operationLink(address, trial.operation, moment(trial.endedAt))});

const timeOrNone = (at) => at ? moment(at) : 'None';

const describe = (status, problems, facts) => [
    h('code', {class: 'line', title: 'Destination'}, status.destination),
    problems.filter(Boolean).map((problem) => h('p', {class: 'warning'}, problem)),
    properties([...facts, ['Retention', duration(status.keepSeconds * 1_000)], ['Encryption', status.isEncrypted ? 'AES-256-GCM' : 'Off']]),
];

const dataDetails = (status) => describe(status,
    [status.problem, status.retentionProblem, status.gap && `No current recovery point for ${list(status.gap.tables)}.`], [
        ['Upload lag', status.groups.length ? duration(status.lagMillis) : 'Unknown'],
        ['Oldest recovery point', status.oldest ? moment(status.oldest) : 'None at last inspection'],
        ['Last inspection', timeOrNone(status.catalogueAt)],
        ['Size at inspection', status.catalogueAt ? `${bytes(status.bytes)}, ${several(status.objects, 'object')}` : 'Unknown'],
    ]);

const metadataDetails = (status) => describe(status, [status.problem], [
    ['Upload lag', status.lagSeconds ? duration(status.lagSeconds * 1_000) : '< 1 s'],
    ['Revision', status.revision || 'None'],
    ['Last snapshot', timeOrNone(status.snapshotAt)],
    ['Snapshot interval', duration(status.snapshotEverySeconds * 1_000)],
]);

function uploads(status, view) {
    const groups = Map.groupBy(status.groups, ({node}) => node);
    const lag = ({node}) => groups.has(node) ? Math.max(...groups.get(node).map(({lagMillis}) => lagMillis)) : undefined;
    const rows = [...status.nodesWithout.map((node) => ({node, problem: 'No destination is configured'})), ...status.nodes]
        .sort((a, b) => Number(!a.problem) - Number(!b.problem));
    return card('Uploads by node', {key: 'uploads'},
        groups.has(null) ? h('p', {class: 'warning'}, `Groups that no node uploads: ${list(groups.get(null).map(({group}) => group))}.`) : [],
        dataTable(view, [
            {title: 'Node', cell: ({node}) => nodeLink(view.address, node), sort: ({node}) => node},
            {title: 'Error', cell: ({problem}) => problem ? h('div', {class: 'described bad'}, problem) : '-'},
            {title: 'Groups', cell: ({node}) => groups.get(node)?.length ?? 0, numeric: true},
            {title: 'Lag', cell: (row) => duration(lag(row)), sort: lag, numeric: true},
            {title: 'Buffered in memory', cell: (row) => bytes(row.heldBytes), sort: (row) => row.heldBytes, numeric: true},
            {title: 'Buffered on disk', cell: (row) => bytes(row.spooledBytes), sort: (row) => row.spooledBytes, numeric: true},
        ], rows, {caption: 'Uploads', key: ({node}) => node, pageSize: 10}));
}

/**
 * Runs only on request, because listing the destination is slow and may be billed.
 * @param {View} view
 */
async function loadWindows(view) {
    const {own} = view;
    own.windows = {};
    view.redraw();
    try {
        let job = await call('data-backup.list');
        // `view.own` is replaced when the user leaves the page.
        while (job.state === 'running' && view.own === own) {
            await new Promise((resolve) => { setTimeout(resolve, JOB_POLL_MILLIS); });
            job = await call('data-backup.job', {job: job.job});
        }
        own.windows = {result: job.result ?? new Failure(job)};
    } catch (error) {
        if (!(error instanceof Failure)) throw error;
        own.windows = {result: error};
    }
    view.redraw();
}

function recoveryWindows(view) {
    const {windows} = view.own;
    const button = h('button', {type: 'button', class: 'plain', disabled: windows && !windows.result, onclick: () => loadWindows(view)}, windows ? 'Reload' : 'Load');
    const content = ({tables, kept, unusable}) => [
        unusable.length ? h('p', {class: 'warning'}, `Damaged or missing objects: ${list(unusable)}`) : [],
        dataTable(view, [
            {title: 'Table', sort: (table) => table.name,
                cell: (table) => table.until ? [name(table.name), ' ', badge(`Dropped ${moment(table.until)}`)] : tableLink(view.address, table.name)},
            {title: 'Restorable from', cell: ({oldest}) => timeOrNone(oldest), sort: ({oldest}) => oldest},
            {title: 'Restorable to', cell: ({newest}) => timeOrNone(newest), sort: ({newest}) => newest},
        ], tables, {caption: 'Recovery windows', key: ({id}) => `${id}`, filter: (table) => table.name, emptyText: 'The backup has no tables yet.'}),
        kept.length ? dataTable(view, [{title: 'Pinned recovery point', cell: ({at}) => moment(at)}, {title: 'Note', cell: ({note}) => name(note)}],
            kept, {caption: 'Pinned recovery points'}) : [],
    ];
    return card('Recovery windows', {key: 'windows', actions: button},
        windows ? view.part(windows.result, content) : h('p', {class: 'muted'}, 'Load reads the destination to find the period that each table can be restored to.'));
}

export default {title: 'Backups', uses: () => [], isAlwaysNow: true, every: 5_000, ask, view: render};
