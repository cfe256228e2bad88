// Zones with their nodes, and what one does with a node.

import {call} from './api.js';
import {changeButton} from './change.js';
import {bar, h, name, table} from './dom.js';
import {bytes, count, duration, moment, percent, several} from './words.js';

const GROUPS = 100;
/// Above so many nodes each has a small tile.
const SMALL = 40;

const ask = () => ({status: call('status')});

const SOUND = ['up', 'spare'];
const kindOf = (node) => SOUND.includes(node.state) ? 'good' : ['down', 'ill'].includes(node.state) ? 'bad' : 'warn';

const RANKS = ['bad', 'warn', 'good'];
const worstFirst = (one, other) => RANKS.indexOf(kindOf(one)) - RANKS.indexOf(kindOf(other));

/// Directories that share a file system share its room.
function room(node) {
    const disks = [...new Map(node.disks.map((disk) => [disk.fileSystem || disk.path, disk])).values()];
    const sum = (field) => disks.reduce((total, disk) => total + disk[field], 0);
    return {total: sum('totalBytes'), free: sum('freeBytes'), data: node.disks.reduce((total, disk) => total + disk.dataBytes, 0)};
}

const loadOf = (node, groups) => groups.filter((group) => group.leader === node.name)
    .reduce((sum, group) => sum + (group.reads ?? 0) + (group.writes ?? 0), 0);

/// Substitutes keep what is not theirs.
const copies = (group) => group.replicas.filter((one) => one.role !== 'substitute');

/// Whoever leads it answers, or its owners together.
const isServed = (group) => group.leader !== null || group.served === true;

const show = (data, view) => view.part(data.status, (status) => {
    const {address} = view;
    const {nodes, groups} = status;
    const chosen = nodes.find((node) => node.name === address.get('node'));
    const zones = [...new Set(nodes.map((node) => node.zone))].sort((one, other) => one.localeCompare(other, undefined, {numeric: true}));
    const unsound = groups.filter((group) => !isServed(group) || copies(group).length < group.replicasWanted);
    return [
        h('h1', {}, `${several(nodes.length, 'node')}, ${several(groups.length, 'group')}, ${several(status.tables, 'table')}`),
        status.upgrade ? h('p', {}, status.upgrade) : [],
        h('div', {class: chosen ? 'beside' : ''},
            h('div', {class: nodes.length > SMALL ? 'zones small' : 'zones'}, zones.map((zone) => h('section', {class: 'card zone', 'data-key': `zone ${zone}`},
                h('h2', {}, zone ? name(zone) : 'no zone', ' ', zone ? h('a', {href: address.to('whatif', {lose: `zone:${zone}`})}, 'what if it fails?') : ''),
                h('ul', {class: 'nodes'}, nodes.filter((node) => node.zone === zone).sort(worstFirst).map((node) => tile(node, groups, chosen, view)))))),
            chosen ? details(chosen, groups, view) : []),
        unsound.length ? h('section', {class: 'card', 'data-key': 'unsound'}, h('h2', {}, 'Groups that lack something'), listOf(unsound, view)) : [],
        h('section', {class: 'card', 'data-key': 'others'}, h('h2', {}, 'Routers and controllers'),
            table([['', (one) => name(one.name)], ['state', (one) => one.state], ['address', (one) => name(one.resp ?? one.rpc)]], [
                ...status.routers.map((one) => ({...one, state: 'router'})),
                ...status.controllers.map((one) => ({...one, state: one.acting ? 'controller, active' : one.reachable ? 'controller, standby' : 'controller, does not answer'})),
            ], {key: (one) => one.name, caption: 'Routers and controllers'})),
    ];
});

function tile(node, groups, chosen, view) {
    const {total, free} = room(node);
    const used = total ? 1 - free / total : 0;
    return h('li', {'data-key': node.name}, h('a', {
        class: `node ${kindOf(node)}`, href: view.address.to('cluster', {node: node === chosen ? undefined : node.name}),
        'aria-current': node === chosen ? 'true' : undefined, title: `${node.name}: ${node.state}, ${percent(used * 100)} of its disks used`,
    }, h('strong', {}, name(node.name)), h('span', {class: 'state'}, node.state),
    h('span', {}, `${several(node.replicas, 'replica')}, leads ${node.leaders}, ${count(loadOf(node, groups))}/s`),
    h('span', {}, bar(used, used > 0.9 ? 'slow' : ''), ` ${percent(used * 100)} of its disks`)));
}

function details(node, groups, view) {
    const {address} = view;
    const {total, free, data} = room(node);
    const held = groups.filter((group) => group.replicas.some((replica) => replica.node === node.name));
    const act = (text, verb, title, more = {}) => changeButton(view, text, {verb, given: {node: node.name, ...more.given}, title, ...more.change});
    return h('aside', {class: 'card', 'data-key': `node ${node.name}`, 'aria-label': node.name},
        h('h2', {}, name(node.name), ' ', h('span', {class: kindOf(node)}, node.state)),
        h('p', {}, `${node.rpc}, weight ${node.weight}, last heartbeat ${duration(node.heartbeatAgeMillis)} ago`),
        node.maintenanceUntil ? h('p', {}, `in maintenance until ${moment(node.maintenanceUntil)}`) : [],
        h('p', {}, `${bytes(data)} of records, ${bytes(free)} of ${bytes(total)} free on ${several(node.disks.length, 'disk')}`),
        node.disks.filter((disk) => disk.state !== 'healthy').map((disk) => h('p', {class: 'warning'}, `${disk.path}: ${disk.state}`)),
        h('p', {class: 'ways'},
            h('a', {href: address.to('whatif', {lose: `node:${node.name}`})}, 'what if it dies?'),
            h('a', {href: address.story({node: node.name})}, 'what happened to it')),
        h('p', {class: 'ways'},
            node.maintenanceUntil ? act('End maintenance', 'node.maintenance.end', `End the maintenance of ${node.name}`)
                : act('Maintenance …', 'node.maintenance', `Take ${node.name} out for maintenance`, {given: {seconds: 3_600}, change: {
                    text: 'Its leaders go to other nodes. Repair and alerts leave it alone until the time is over.',
                    fields: [{name: 'seconds', label: 'For', read: Number, choices: [['900', '15 min'], ['3600', '1 h'], ['14400', '4 h'], ['86400', '1 day']]}],
                }}),
            node.state === 'draining' ? act('End the drain', 'drain.end', `Let ${node.name} hold replicas again`)
                : act('Drain …', 'drain', `Move all replicas off ${node.name}`),
            node.replicas ? act('Replace …', 'replace', `Move the replicas of ${node.name} to a spare`, {change: {
                fields: [{name: 'with', label: 'By', hint: 'the node that suits best'}]}}) : [],
            act('Weight …', 'node.weight', `Change the weight of ${node.name}`, {given: {weight: node.weight}, change: {
                text: 'Its share of load and replicas: 10 is the default, with 0 it takes nothing new.',
                fields: [{name: 'weight', label: 'Weight', type: 'number', min: 0, max: 100, read: Number}]}}),
            node.state === 'down' && !node.replicas ? act('Remove …', 'node.remove', `Remove ${node.name}`, {change: {
                text: 'It is refused if it comes back.', word: node.name}}) : []),
        held.length ? listOf(held, view, node) : h('p', {}, 'It holds nothing.'));
}

function listOf(groups, view, node) {
    const columns = [
        ['group', (group) => h('a', {href: view.address.story({group: group.id})}, group.id)],
        ['leader', (group) => group.leader ? name(group.leader) : isServed(group) ? 'not needed' : name('none')],
        ['requests/s', (group) => count((group.reads ?? 0) + (group.writes ?? 0)), true],
        ['copies', (group) => [`${copies(group).length} of ${group.replicasWanted}: `, group.replicas.map((one) => [name(one.node), one.role === 'substitute' ? ' (substitute) ' : ' '])]],
    ];
    const lead = ['', (group) => group.leaderless || group.leader === node.name ? '' : changeButton(view, 'lead', {
        verb: 'transfer', given: {group: group.id, node: node.name}, title: `Have ${node.name} lead group ${group.id}`})];
    return [table(node ? [...columns, lead] : columns, groups.slice(0, GROUPS), {key: (group) => `${group.id}`, caption: 'Groups'}),
        groups.length > GROUPS ? h('p', {}, `${groups.length - GROUPS} more`) : []];
}

export default {title: 'Cluster', uses: () => ['node'], chooses: ['node'], isAlwaysNow: true, every: 5_000, ask, view: show};
