// The Tables page.

import {call} from './api.js';
import {badge, card, empty, pageHeader, tableLink} from './components.js';
import {h, table} from './dom.js';
import {groupsById, hasCurrentLoad, isAvailable, replicationBadge} from './groups.js';
import {pager, pageRequest, searchBox, sortTabs} from './paging.js';
import {bytes, capitalize, count, several} from './words.js';

/**
 * @typedef {{name: string, state: string, engine: string, groups: number[], replicas: number, acks: string, virtualRanges?: number,
 *     reads: number, writes: number, bytes: number, records: number,
 *     quorum?: {write: number, read: number, conflicts: string, sloppy: boolean, weak: boolean}}} Table An entry of the `tables` call.
 */

const ORDERS = {name: 'Name', bytes: 'Size', requests: 'Requests', shards: 'Shards'};

/**
 * @param {Table} entry
 * @param {Map<number, Object>} groups
 */
export function tableBadge(entry, groups) {
    if (entry.state !== 'active') return badge(capitalize(entry.state), 'info');
    const own = entry.groups.map((id) => groups.get(id));
    const lost = own.filter((group) => group?.state === 'active' && !isAvailable(group)).length;
    return lost && lost < own.length ? badge('Partly unavailable', 'bad') : replicationBadge(own);
}

const isReporting = (entry, groups) => entry.groups.every((id) => hasCurrentLoad(groups.get(id)));

/** @type {(entry: Table, kind: 'reads' | 'writes', groups: Map<number, Object>) => string | undefined} */
export const tableRate = (entry, kind, groups) => isReporting(entry, groups) ? count(entry[kind]) : undefined;

/**
 * A controller that has not heard from a table's groups reports its size as zero, which would look like data loss.
 * @type {(entry: Table, kind: 'bytes' | 'records', groups: Map<number, Object>) => string | undefined}
 */
export const tableSize = (entry, kind, groups) => entry[kind] || isReporting(entry, groups) ? (kind === 'bytes' ? bytes : count)(entry[kind]) : undefined;

/** @param {Table} entry */
export const engineName = ({engine}) => engine.toUpperCase() === 'BTREE' ? 'B+ tree' : engine.toUpperCase();

const ask = ({address}) => ({tables: call('tables', {...pageRequest(address, ORDERS), search: address.get('search')}), groups: call('groups')});

/**
 * @param {{tables?: {tables: Table[], total: number}, groups?: Object}} data
 * @param {View} view
 */
function render(data, view) {
    const {address} = view;
    const groups = groupsById(data.groups);
    const columns = [
        ['Name', (entry) => tableLink(address, entry.name)],
        ['Status', (entry) => tableBadge(entry, groups)],
        ['Partitioning', (entry) => capitalize(entry.partitioning.toLowerCase())],
        ['Engine', engineName],
        ['Replication', (entry) => `${entry.quorum ? 'Quorum' : 'Raft'} × ${entry.replicas}`],
        ['Shards', (entry) => entry.shards.toLocaleString('en'), true],
        ['Records', (entry) => tableSize(entry, 'records', groups) ?? '-', true],
        ['Size', (entry) => tableSize(entry, 'bytes', groups) ?? '-', true],
        ['Reads/s', (entry) => tableRate(entry, 'reads', groups) ?? '-', true],
        ['Writes/s', (entry) => tableRate(entry, 'writes', groups) ?? '-', true],
    ];
    const isFiltered = address.get('search') || address.get('offset');
    const total = data.tables?.total;
    return [
        pageHeader('Tables'),
        card(total === undefined ? 'Tables' : several(total, 'table'), {key: 'tables', actions: [searchBox(view, 'search', 'Search tables'), sortTabs(address, ORDERS)]},
            view.part(data.tables, ({tables}) => [
                tables.length ? table(columns, tables, {caption: 'Tables', key: ({id}) => `${id}`})
                    : empty(isFiltered ? 'No matching tables.' : ['No tables yet. Create one with ', h('code', {}, 'kvctl table create NAME'), '.']),
                pager(address, total),
            ])),
    ];
}

export default {title: 'Tables', uses: () => [], chooses: ['search', 'sort', 'offset'], isAlwaysNow: true, every: 5_000, ask, view: render};
