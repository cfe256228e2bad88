// The Nodes page: the cluster's zones, daemons, network links and replication groups.

import {call} from './api.js';
import {badge, card, compareNames, dataTable, empty, memberState, pageHeader} from './components.js';
import {h, name, table} from './dom.js';
import {groupColumns, groupState, worstFirst} from './groups.js';
import {nodeTable, serviceTable} from './members.js';
import {latency, percent, several} from './words.js';

/** The zone map names at most this many nodes: all, or else those that are not simply up, or else none. */
const NAMED_MAX = 40;
const TONES = ['bad', 'warn', 'muted', 'good', 'info'];

const toneOf = (node) => memberState(node).tone ?? 'muted';

const ask = () => ({overview: call('overview'), status: call('status'), links: call('node.links')});

/**
 * @param {{overview?: Object, status?: Object, links?: Object}} data
 * @param {View} view
 */
function render({overview, status, links}, view) {
    const withAddress = (member) => {
        const record = status?.[member.kind === 'router' ? 'routerMembers' : 'controllers']?.find((candidate) => candidate.name === member.name);
        return {...member, address: record?.resp ?? record?.rpc};
    };
    return [
        pageHeader('Nodes', {subtitle: status?.nodes && [several(status.nodes.length, 'node'), several(status.groups.length, 'replication group')].join(' · ')}),
        status?.upgrade ? card('Upgrade', {key: 'upgrade'}, h('p', {}, status.upgrade)) : [],
        view.part(overview, ({members}) => [
            zoneMap(members.filter(({kind}) => kind === 'node'), view.address),
            card('Storage nodes', {key: 'nodes'}, nodeTable(view, members)),
            card('Routers and controllers', {key: 'services'}, serviceTable(view, members.map(withAddress))),
        ]),
        card('Network links', {key: 'links'}, view.part(links, linkMatrix)),
        card('Replication groups', {key: 'groups'}, view.part(status, ({groups}) => dataTable(view, groupColumns(view.address), worstFirst(groups), {
            caption: 'Groups', key: ({id}) => `${id}`, emptyText: 'No groups have been formed yet.',
            filter: (group) => [group.id, groupState(group).label, ...group.replicas.map(({node}) => node)].join(' '),
        }))),
    ];
}

/**
 * @param {{name: string, state: string, zone?: string}[]} nodes
 * @param {Address} address
 */
function zoneMap(nodes, address) {
    const zones = [...Map.groupBy(nodes, (node) => node.zone ?? '')].sort(([a], [b]) => compareNames(a, b));
    const notable = nodes.filter((node) => toneOf(node) !== 'good').length;
    const cell = (node) => {
        const state = memberState(node).label;
        const label = `${node.name}: ${state}`;
        const isNamed = nodes.length <= NAMED_MAX || notable <= NAMED_MAX && toneOf(node) !== 'good';
        // Keyboard users reach the unnamed ones through the node table.
        return h('a', {class: `zone-node ${toneOf(node)}`, href: address.to('node', {node: node.name}), title: label, 'aria-label': label,
            tabindex: isNamed ? undefined : -1, 'data-key': node.name},
        isNamed ? [name(node.name), state === 'up' ? [] : h('small', {}, state)] : []);
    };
    return h('div', {class: 'zones', 'data-key': 'zones'}, zones.map(([zone, members]) => card(zone ? name(zone) : 'No zone', {
        key: `zone ${zone}`, actions: zone ? h('a', {href: address.to('whatif', {lose: `zone:${zone}`})}, 'Simulate failure') : undefined,
    }, h('div', {class: 'zone-nodes'}, members.toSorted((a, b) => TONES.indexOf(toneOf(a)) - TONES.indexOf(toneOf(b))).map(cell)))));
}

/** @typedef {{from: string, to: string, state: string, roundTripMicros?: number, lossPermille: number, interruptions: number}} Link */

/** @param {Link} [link] */
function linkCell(link) {
    if (!link) return '-';
    const text = [
        link.roundTripMicros === undefined ? 'Down' : latency(link.roundTripMicros),
        link.lossPermille && `${percent(link.lossPermille / 10)} lost`,
        link.interruptions && several(link.interruptions, 'interruption'),
    ].filter(Boolean).join(', ');
    return link.state === 'up' ? text : badge(text, link.state === 'down' ? 'bad' : 'warn');
}

/** @param {{nodes: string[], omittedNodes: number, links: Link[]}} matrix */
function linkMatrix({nodes, omittedNodes, links}) {
    if (!links.length) return empty('No links are measured. That needs two running nodes.');
    const bySender = Map.groupBy(links, (link) => link.from);
    const names = nodes.toSorted(compareNames);
    const column = (to) => [name(to), (from) => linkCell(bySender.get(from)?.find((link) => link.to === to)), true];
    return [
        table([['From / to', name], ...names.map(column)], names, {caption: 'Network links', key: (from) => `from ${from}`}),
        h('p', {class: 'muted'}, 'Round-trip time, packet loss in the last 30 seconds, and interruptions in the last 5 minutes.',
            omittedNodes ? ` Not shown: ${several(omittedNodes, 'node')}. Those with bad links come first.` : ''),
    ];
}

export default {title: 'Nodes', uses: () => [], isAlwaysNow: true, every: 5_000, ask, view: render};
