// Tables of the members that the `overview` call lists.

import {compareNames, dataTable, memberState, meter, nodeLink, stateBadge} from './components.js';
import {h, name} from './dom.js';
import {bytes, capitalize, cores, count, duration} from './words.js';

/** @typedef {import('./components.js').Column} Column */

/** @type {(share: number) => Tone | undefined} */
export const diskTone = (share) => share >= 0.9 ? 'bad' : share >= 0.8 ? 'warn' : undefined;

const diskShare = (member) => member.diskTotal ? member.diskUsed / member.diskTotal : undefined;
const urgency = (member) => ({bad: 0, warn: 1})[memberState(member).tone] ?? 2;
const problemsFirst = (a, b) => urgency(a) - urgency(b) || compareNames(a.name, b.name);

/** @type {(title: string, field: string) => Column} */
const textColumn = (title, field) => ({title, cell: (member) => member[field] ? name(member[field]) : '-', sort: (member) => member[field]});

/** @type {(title: string, field: string, format: (value: number) => string) => Column} */
const numberColumn = (title, field, format) => ({title, cell: (member) => format(member[field]), sort: (member) => member[field], numeric: true});

/** @type {(address: Address) => Column[]} */
const identityColumns = (address) => [
    {title: 'Name', cell: (member) => member.kind === 'controller' ? name(member.name) : nodeLink(address, member.name, member.kind), sort: (member) => member.name},
    {title: 'State', cell: (member) => stateBadge(member), sort: (member) => memberState(member).label},
];

const PROCESS_COLUMNS = [
    textColumn('Version', 'version'),
    numberColumn('Uptime', 'uptimeMillis', (millis) => duration(millis && Math.ceil(millis / 1_000) * 1_000)),
    numberColumn('Requests/s', 'requests', count),
    numberColumn('CPU', 'cpu', cores),
    numberColumn('Memory', 'memory', bytes),
];

function diskCell(member) {
    const share = diskShare(member);
    // The last figures of a failed disk say nothing about the room on the node.
    if (member.diskState === 'failed') return h('span', {class: 'bad'}, 'Failed');
    return share === undefined ? '-' : meter(share, `${Math.floor(share * 100)} % of ${bytes(member.diskTotal)}`, member.diskState === 'full' ? 'bad' : diskTone(share));
}

const OPTIONS = {key: (member) => `${member.kind} ${member.name}`, filter: (member) => [member.name, member.state, memberState(member).label, member.zone, member.version].join(' ')};

/** @type {(view: View, members: any[], pageSize?: number) => HTMLElement} */
export const nodeTable = (view, members, pageSize) => dataTable(view, [
    ...identityColumns(view.address), textColumn('Zone', 'zone'), ...PROCESS_COLUMNS,
    numberColumn('Replicas', 'replicas', count), numberColumn('Leaders', 'leaders', count), {title: 'Disk', cell: diskCell, sort: diskShare},
], members.filter((member) => member.kind === 'node').sort(problemsFirst), {...OPTIONS, caption: 'Nodes', pageSize, emptyText: 'No node has joined yet'});

/** @type {(view: View, members: any[]) => HTMLElement} */
export const serviceTable = (view, members) => dataTable(view, [
    ...identityColumns(view.address), {title: 'Role', cell: (member) => capitalize(member.kind), sort: (member) => member.kind},
    textColumn('Address', 'address'), ...PROCESS_COLUMNS,
], members.filter((member) => member.kind !== 'node').sort(problemsFirst), {...OPTIONS, caption: 'Routers and controllers'});
