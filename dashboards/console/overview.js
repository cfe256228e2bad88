// The Overview page: health, headline figures, client traffic, nodes and recent activity.

import {activity, askActivity} from './activity.js';
import {call, resultOf} from './api.js';
import {askHealth, banner} from './banner.js';
import {askCharts, charts} from './charts.js';
import {card, tile, tiles} from './components.js';
import {h} from './dom.js';
import {backupProblem} from './findings.js';
import {diskTone, nodeTable} from './members.js';
import {askLoadHistory, loadHistory, timeline} from './timeline.js';
import {bytes, duration, several} from './words.js';

const NODE_ROWS = 10;

/** @type {(label: string, members: {live: number, total: number} | undefined, href: string) => HTMLElement} */
function liveTile(label, members, href) {
    if (members?.live === undefined) return tile(label, undefined, {href});
    const {live, total} = members;
    return tile(label, `${live} / ${total}`, {
        href, tone: !live ? 'bad' : live < total ? 'warn' : undefined, detail: !total ? 'None registered' : live < total ? `${total - live} not live` : 'All live',
    });
}

/** @type {(label: string, affected: number | undefined, total: number | undefined, tone: Tone, href: string) => HTMLElement} */
const shardTile = (label, affected, total, tone, href) => tile(label, affected?.toLocaleString('en'), {
    href, tone: affected ? tone : undefined, detail: total !== undefined && `of ${total.toLocaleString('en')}`,
});

/** @type {(capacity: {usedBytes: number, totalBytes: number, daysUntilFull?: number} | undefined, href: string) => HTMLElement} */
function capacityTile(capacity, href) {
    if (!capacity?.totalBytes) return tile('Capacity used', undefined, {href});
    const {usedBytes, totalBytes, daysUntilFull: days} = capacity;
    const share = usedBytes / totalBytes;
    const forecast = days === undefined ? 'No forecast' : days < 1 ? 'Full within a day' : days > 365 ? 'Full in over a year' : `Full in ${several(Math.round(days), 'day')}`;
    return tile('Capacity used', `${Math.floor(share * 100)} %`, {href, share, tone: diskTone(share), detail: [`${bytes(usedBytes)} of ${bytes(totalBytes)}`, h('br'), forecast]});
}

/** @type {(backup: any, doctor: any, href: string) => HTMLElement} */
function backupTile(backup, doctor, href) {
    if (!backup) return tile('Data backup age', undefined, {href});
    const age = (isConfigured, millis) => !isConfigured ? 'Off' : millis === undefined ? undefined : duration(Math.max(1, Math.round(millis / 1_000)) * 1_000);
    const [problem, metadataProblem] = [backupProblem(doctor, 'data'), backupProblem(doctor, 'metadata')];
    const metadata = `Metadata: ${age(backup.metadataConfigured, backup.metadataAgeMillis)?.toLowerCase() ?? 'unknown'}`;
    return tile('Data backup age', age(backup.dataConfigured, backup.dataAgeMillis), {
        href, tone: problem?.tone ?? (backup.dataConfigured ? undefined : 'warn'),
        detail: [problem && [h('span', {class: problem.tone}, problem.label), h('br')], h('span', {class: metadataProblem?.tone}, metadata)],
    });
}

/** @type {(overview: any, doctor: any, address: Address) => HTMLElement} */
const headlineTiles = ({nodes, routers, shards, capacity, backup}, doctor, address) => tiles(
    liveTile('Live nodes', nodes, address.to('nodes')),
    liveTile('Live routers', routers, address.to('nodes')),
    shardTile('Unavailable shards', shards?.unavailable, shards?.total, 'bad', address.to('tables')),
    shardTile('Under-replicated shards', shards?.underReplicated, shards?.total, 'warn', address.to('tables')),
    capacityTile(capacity, address.to('metrics')),
    backupTile(backup, doctor, address.to('backups')));

/** @type {(data: Responses, view: View) => any} */
function knownFigures(data, view) {
    const overview = resultOf(data.overview);
    if (view.isStale || !overview) return {};
    // A controller that has just taken over counts everything as down until it has heard from the nodes.
    const isProvisional = data.doctor?.health === 'unknown' && overview.shards.unavailable > 0;
    return isProvisional ? {backup: overview.backup} : overview;
}

/** @type {Page} */
const page = {
    title: 'Overview', uses: () => ['table'], every: 2_000,
    // These wait for other daemons or take long to compute, and must not delay the health banner.
    patient: ['who', 'slow', 'tolerance'],
    ask({address}) {
        const [doctor, overview] = [askHealth(), call('overview')];
        return {doctor, overview, ...askCharts(address), ...askActivity(address, overview), ...askLoadHistory(address)};
    },
    view: (data, view) => [
        banner(data, view),
        headlineTiles(knownFigures(data, view), data.doctor, view.address),
        view.address.get('table') !== undefined && h('p', {class: 'legend'}, 'The table filter applies to the load history, slow requests, changes and timeline.'),
        charts(data, view, 'summary'),
        loadHistory(data, view),
        card('Nodes', {key: 'nodes', actions: h('a', {href: view.address.to('nodes')}, 'View all')},
            view.part(data.overview, ({members}) => nodeTable(view, members, NODE_ROWS))),
        activity(data, view),
        timeline(data, view),
    ],
};

export default page;
