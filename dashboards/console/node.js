// The page of one node or router: its state, graphs, disks, replicas and actions.

import {call} from './api.js';
import {askHealth} from './banner.js';
import {changeButton} from './change.js';
import {askCharts, charts} from './charts.js';
import {badge, card, dataTable, empty, meter, pageHeader, properties, stateBadge, tile, tiles} from './components.js';
import {h, name} from './dom.js';
import {findingsCard, isAbout} from './findings.js';
import {groupColumns, worstFirst} from './groups.js';
import {diskTone} from './members.js';
import {bytes, capitalize, cores, count, duration, moment, percent} from './words.js';

/**
 * @typedef {{name: string, kind: string, state: string, version?: string, uptimeMillis?: number, requests?: number, cpu?: number, memory?: number,
 *     diskUsed?: number, diskTotal?: number, replicas?: number, leaders?: number, diskState?: string}} Member An entry of `members` in the `overview` call.
 */

const DISK_TONES = {healthy: 'good', slow: 'warn', full: 'bad', failed: 'bad'};
const MAINTENANCE_SECONDS = [['900', '15 minutes'], ['3600', '1 hour'], ['14400', '4 hours'], ['86400', '1 day']];

/** A node and a router on one machine may have the same name. */
function memberOf({members}, address) {
    const find = (kind) => members.find((member) => member.name === address.get('node') && member.kind === kind);
    return address.get('kind') === 'router' ? find('router') : find('node') ?? find('router');
}

function ask({address}) {
    const node = address.get('node');
    const overview = call('overview');
    // The full status lists every group, so a node's page requests only the parts that it shows.
    const status = overview.then(async (response) => memberOf(response, address)?.kind === 'node'
        ? Object.assign({}, ...await Promise.all([call('nodes'), call('groups', {node})])) : call('status'));
    return {overview, ...askCharts(address, node), doctor: askHealth(node), status};
}

/**
 * @param {Object} data
 * @param {View} view
 */
const render = (data, view) => view.part(data.overview, (overview) => {
    const wanted = view.address.get('node') ?? '';
    const parent = ['Nodes', view.address.to('nodes')];
    const member = memberOf(overview, view.address);
    if (!member) {
        return [pageHeader(name(wanted || 'Node'), {parent}),
            empty(['The cluster has no node or router with this name. ', h('a', {href: view.address.story({node: wanted})}, 'Events')])];
    }
    const isNode = member.kind === 'node';
    const record = data.status?.[isNode ? 'nodes' : 'routerMembers']?.find((candidate) => candidate.name === wanted);
    return [
        pageHeader([name(wanted), ' ', stateBadge(member)], {
            parent, actions: record && (isNode ? nodeActions : routerActions)(record, view),
        }),
        findingsCard(data.doctor, isAbout(member.kind, wanted), view),
        summary(member),
        card('Details', {key: 'details', actions: isNode ? nodeLinks(wanted, view.address) : undefined},
            view.part(data.status, () => record ? details(member, record) : [])),
        charts(data, view, member.kind),
        isNode && record ? [disks(record, view), replicas(record, data.status.groups, view)] : [],
    ];
});

/** @param {Member} member */
function summary(member) {
    const known = (value, format) => value === undefined ? undefined : format(value);
    const used = member.diskTotal && member.diskState !== 'failed' ? member.diskUsed / member.diskTotal : undefined;
    return tiles(
        tile('Uptime', known(member.uptimeMillis, (millis) => duration(Math.ceil(millis / 1_000) * 1_000))),
        tile('Requests/s', known(member.requests, count)),
        tile('CPU', known(member.cpu, cores), {detail: 'Of one core'}),
        tile('Memory', known(member.memory, bytes)),
        member.kind === 'node' ? [
            tile('Disk used', known(used, (share) => percent(Math.floor(share * 100))),
                {share: used, tone: member.diskState === 'full' ? 'bad' : diskTone(used), detail: known(used, () => `${bytes(member.diskUsed)} of ${bytes(member.diskTotal)}`)}),
            tile('Replicas', member.replicas, {detail: known(member.leaders, (leaders) => `${leaders} as leader`)}),
        ] : []);
}

/**
 * @param {Member} member
 * @param {Object} record Its entry in the `status` call.
 */
function details(member, record) {
    const common = [['Version', member.version || 'Unknown'], ['Admin address', name(record.admin || 'None')]];
    if (member.kind === 'router') {
        return properties([['Type', 'Router'], ...common, ['Client address', name(record.resp)],
            [`${capitalize(record.state)} since`, record.since ? moment(record.since) : 'Unknown']]);
    }
    return properties([
        ['Zone', name(record.zone || 'None')], ...common, ['RPC address', name(record.rpc)], ['Weight', record.weight],
        ['Last heartbeat', `${duration(record.heartbeatAgeMillis)} ago`],
        ...record.maintenanceUntil ? [['Maintenance until', moment(record.maintenanceUntil)]] : [],
        ...record.probationUntil ? [['Probation until', moment(record.probationUntil)]] : [],
    ]);
}

const nodeLinks = (node, address) => [
    h('a', {href: address.story({node})}, 'Events'),
    h('a', {href: address.to('heat', {node, client: undefined})}, 'Heat map'),
    h('a', {href: address.to('whatif', {lose: `node:${node}`})}, 'Simulate failure'),
];

function nodeActions(node, view) {
    const action = (label, verb, given, fields) => changeButton(view, label, {verb, given: {node: node.name, ...given}, fields});
    return [
        node.maintenanceUntil ? action('End maintenance', 'node.maintenance.end')
            : action('Maintenance', 'node.maintenance', {seconds: 3_600}, [{name: 'seconds', label: 'Duration', read: Number, choices: MAINTENANCE_SECONDS}]),
        node.probationUntil ? action('End probation', 'node.probation.end') : [],
        node.state === 'draining' ? action('End drain', 'drain.end') : action('Drain', 'drain'),
        node.replicas ? action('Replace', 'replace', {}, [{name: 'with', label: 'Replacement node', hint: 'Automatic'}]) : [],
        action('Set weight', 'node.weight', {weight: node.weight}, [{name: 'weight', label: 'Weight', type: 'number', min: 0, max: 100, read: Number}]),
        node.state === 'down' && !node.replicas ? action('Remove', 'node.remove') : [],
    ];
}

const routerActions = (router, view) => router.state === 'up' ? [] : changeButton(view, 'Remove', {verb: 'router.remove', given: {name: router.name}});

function disks(node, view) {
    // The controller keeps a silent node's last report, which says nothing about its disks now.
    const isStale = ['suspect', 'down'].includes(node.state) || node.heartbeatAgeMillis > 5_000;
    const usage = ({totalBytes, freeBytes, state}) => totalBytes && state !== 'failed' ? meter(1 - freeBytes / totalBytes, `${bytes(freeBytes)} free of ${bytes(totalBytes)}`) : '-';
    const delay = (millis) => isStale ? '-' : millis ? duration(millis) : '< 1 ms';
    return card(isStale ? 'Disks (last report)' : 'Disks', {key: 'disks'}, dataTable(view, [
        {title: 'Path', cell: (disk) => name(disk.path)},
        {title: 'Status', cell: (disk) => isStale ? badge('Unknown') : badge(capitalize(disk.state), DISK_TONES[disk.state])},
        {title: 'File system', cell: usage},
        {title: 'Data', cell: (disk) => bytes(disk.dataBytes), numeric: true},
        {title: 'Write latency', cell: (disk) => delay(disk.logDelayMillis), numeric: true},
        {title: 'Read latency', cell: (disk) => delay(disk.engineDelayMillis), numeric: true},
    ], node.disks, {caption: 'Disks', key: (disk) => disk.path, emptyText: 'The node has not reported its disks.'}));
}

function replicas(node, groups, view) {
    const replicaIn = (group) => group.replicas.find((replica) => replica.node === node.name);
    const lag = (group) => group.leader && replicaIn(group).state !== 'unreachable' ? replicaIn(group).lag : undefined;
    const canLead = (group) => group.leader && group.leader !== node.name && replicaIn(group).state === 'active';
    return card('Replicas', {key: 'replicas'}, dataTable(view, [
        ...groupColumns(view.address),
        {title: 'Lag (entries)', cell: (group) => count(lag(group)), sort: lag, numeric: true},
        {title: 'Actions', numeric: true,
            cell: (group) => canLead(group) ? changeButton(view, 'Make leader', {verb: 'transfer', given: {group: group.id, node: node.name}}) : ''},
    ], worstFirst(groups.filter(replicaIn)), {caption: 'Replicas', key: ({id}) => `${id}`, emptyText: 'This node holds no replicas.'}));
}

export default {title: 'Node', uses: () => ['node'], every: 5_000, ask, view: render};
