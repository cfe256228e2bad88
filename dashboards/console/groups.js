// Replication groups, as the node and table pages show them.

import {badge, nodeLink} from './components.js';
import {h} from './dom.js';
import {count} from './words.js';

/**
 * @typedef {{node: string, role: string, state: string, lag: number}} Replica
 * @typedef {{id: number, state: string, leader: ?string, leaderless?: boolean, health: string,
 *     reads?: number, writes?: number, replicasWanted: number, replicas: Replica[]}} Group
 */

/** Roles that do not count toward the replication factor. */
const TEMPORARY_ROLES = ['substitute', 'learner'];

/** @param {Group} group */
export const isAvailable = (group) => group.health !== 'unavailable';

/** @param {Group} group */
const healthyReplicas = (group) => group.replicas.filter(({role, state}) => state === 'active' && !TEMPORARY_ROLES.includes(role)).length;

/**
 * @param {Group} group
 * @returns {{label: string, tone: Tone, rank: number}} The worst state has the lowest rank.
 */
export function groupState(group) {
    if (group.state === 'creating') return {label: 'Creating', tone: 'info', rank: 2};
    if (!isAvailable(group)) return {label: 'Unavailable', tone: 'bad', rank: 0};
    if (group.health === 'under_replicated') return {label: 'Under-replicated', tone: 'warn', rank: 1};
    return {label: 'Available', tone: 'good', rank: 3};
}

/** @param {Group[]} groups */
export const worstFirst = (groups) => groups.toSorted((a, b) => groupState(a).rank - groupState(b).rank);

/**
 * The state of the worst group.
 * @param {(Group|undefined)[]} groups Undefined stands for a group without data.
 */
export function replicationBadge(groups) {
    if (!groups.length || groups.includes(undefined)) return badge('Unknown');
    const {label, tone} = groupState(worstFirst(groups)[0]);
    return badge(label, tone);
}

/**
 * @param {{groups?: Group[]}} [response] Of the `groups` call, which may be pending or have failed.
 * @returns {Map<number, Group>}
 */
export const groupsById = (response) => new Map(response?.groups?.map((group) => [group.id, group]));

/**
 * The controller keeps the last load report of an unavailable group, which must not pass for its current load.
 * @param {Group} [group]
 */
export const hasCurrentLoad = (group) => group !== undefined && isAvailable(group);

/**
 * @param {{reads?: number, writes?: number}} load Of a group or one of its shards.
 * @param {Group} [group]
 * @returns {number|undefined} Requests per second, if known.
 */
export const requestRate = ({reads, writes}, group) => reads !== undefined && hasCurrentLoad(group) ? reads + writes : undefined;

/**
 * @param {Address} address
 * @param {Group} group
 */
export const leaderLink = (address, group) => group.leader ? nodeLink(address, group.leader)
    : group.leaderless ? h('span', {class: 'muted'}, 'Quorum table') : h('span', {class: 'bad'}, 'None');

/**
 * @param {Address} address
 * @param {Group} group
 */
const replicaLinks = (address, group) => h('span', {class: 'replicas'}, group.replicas.map(({node, role, state}) => {
    const remark = state !== 'active' ? state : {substitute: 'hinted handoff', learner: 'joining'}[role];
    return h('span', {}, nodeLink(address, node), remark ? h('span', {class: 'warn'}, ` (${remark})`) : [], ' ');
}));

/**
 * The columns of a table of groups.
 * @param {Address} address
 */
export const groupColumns = (address) => [
    {title: 'Group', cell: ({id}) => h('a', {href: address.story({group: id}), title: `Events of group ${id}`}, id), sort: ({id}) => id},
    {title: 'Status', cell: (group) => replicationBadge([group]), sort: (group) => groupState(group).rank},
    {title: 'Leader', cell: (group) => leaderLink(address, group), sort: (group) => group.leader ?? ''},
    {title: 'Replicas', cell: (group) => replicaLinks(address, group)},
    {title: 'Up to date', cell: (group) => `${healthyReplicas(group)} of ${group.replicasWanted}`, numeric: true},
    {title: 'Requests/s', cell: (group) => count(requestRate(group, group)), sort: (group) => requestRate(group, group), numeric: true},
];
