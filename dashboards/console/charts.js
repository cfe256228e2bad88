// The standard graphs of the cluster or of one daemon, with the controller's operations marked.

import {cachedCall} from './api.js';
import {compareNames} from './components.js';
import {h} from './dom.js';
import {graph} from './graph.js';
import {operationTitle} from './operation.js';
import {brief, bytes, count, latency, moment, present} from './words.js';

/** Times in this file are in milliseconds. */
const REFRESH = 4_000;
const MIN_RANGE = 60_000;
/** The hour that the controller keeps, and a minute of slack. */
const RETENTION = 3_660_000;

/** @param {Address} address */
export const exceedsRetention = (address) => address.time.since < present() - RETENTION;

const line = (field, label, color = '--series-1', isLimit = false) => ({field, label, color, isLimit});

const IN_BYTES = {unit: 'bytes', format: bytes, isBytes: true, minScale: 1 << 20};
const THROUGHPUT = {unit: 'bytes per second', format: bytes, isBytes: true, minScale: 4 << 10};
const LATENCY = {unit: 'per request, log scale', format: latency, isLogarithmic: true, minScale: 1_000};

/** `byDaemon` names a series that the cluster's graph shows for each node or router, instead of `lines`. */
const CHARTS = {
    requests: {title: 'Requests', unit: 'per second', format: count, minScale: 4, lines: [line('requests', 'Requests')]},
    errors: {title: 'Errors', unit: 'per second', format: count, minScale: 4, lines: [line('errors', 'Errors', '--bad')]},
    latency: {...LATENCY, title: 'Latency', lines: [line('p50', 'p50'), line('p99', 'p99', '--series-2'), line('p999', 'p99.9', '--series-3')]},
    connections: {title: 'Client connections', unit: 'open', format: count, minScale: 10, byDaemon: 'connections', lines: [line('connections', 'Connections')]},
    nodeRequests: {title: 'Requests by node', unit: 'per second', format: count, minScale: 4, byDaemon: 'requests', lines: [line(undefined, 'Nodes')]},
    nodeLatency: {...LATENCY, title: 'p99 latency by node', byDaemon: 'p99', lines: [line(undefined, 'Nodes')]},
    cpu: {title: 'CPU', unit: 'cores', format: (thousandths) => count(thousandths / 1_000), minScale: 100, byDaemon: 'cpu', lines: [line('cpu', 'CPU')]},
    memory: {...IN_BYTES, title: 'Memory', byDaemon: 'memory', lines: [line('memory', 'Resident')]},
    descriptors: {title: 'File descriptors', unit: 'open', format: count, minScale: 10, byDaemon: 'descriptors', lines: [line('descriptors', 'Descriptors')]},
    disk: {...IN_BYTES, title: 'Disk', lines: [line('diskUsed', 'Used'), line('diskTotal', 'Capacity', '--soft', true)]},
    nodeDisk: {...IN_BYTES, title: 'Disk used by node', byDaemon: 'diskUsed', lines: [line(undefined, 'Nodes')]},
    diskRead: {...THROUGHPUT, title: 'Disk reads', byDaemon: 'diskRead', lines: [line('diskRead', 'Read')]},
    diskWrite: {...THROUGHPUT, title: 'Disk writes', byDaemon: 'diskWrite', lines: [line('diskWrite', 'Written')]},
    lag: {title: 'Replication lag', unit: 'log entries', format: count, minScale: 10, byDaemon: 'lag', lines: [line('lag', 'Slowest replica')]},
    copy: {...THROUGHPUT, title: 'Copy traffic', byDaemon: 'copy', lines: [line('copy', 'Copied')]},
};

const CLIENT_CHARTS = [CHARTS.requests, CHARTS.errors, CHARTS.latency];
const PROCESS_CHARTS = [CHARTS.cpu, CHARTS.memory, CHARTS.descriptors];
const SETS = {
    summary: CLIENT_CHARTS,
    router: [...CLIENT_CHARTS, CHARTS.connections, ...PROCESS_CHARTS],
    node: [...CLIENT_CHARTS, ...PROCESS_CHARTS, CHARTS.disk, CHARTS.diskRead, CHARTS.diskWrite, CHARTS.lag, CHARTS.copy],
    cluster: Object.values(CHARTS),
};

/** As many as the controller returns lines for one graph. */
const COLORS = 8;

/**
 * The lines of each series by daemon. A daemon has one color in all graphs, unless there are too many daemons for that.
 * @param {Record<string, {name: string, kind: string, values: (number | null)[]}[]>} daemons
 * @returns {(field: string) => import('./graph.js').Line[]}
 */
function daemonLines(daemons) {
    const all = Object.values(daemons).flat();
    const nodes = new Set(all.filter(({kind}) => kind === 'node').map(({name}) => name));
    const labelOf = ({name, kind}) => kind === 'router' && nodes.has(name) ? `${name} (router)` : name;
    const labels = (lines) => [...new Set(lines.map(labelOf))].sort(compareNames);
    return (field) => {
        const lines = daemons[field] ?? [];
        const order = labels(labels(all).length <= COLORS ? all : lines);
        return lines.map((one) => ({label: labelOf(one), values: one.values, color: `--series-${order.indexOf(labelOf(one)) + 1}`}))
            .sort((a, b) => compareNames(a.label, b.label));
    };
}

/**
 * The requests that `charts` needs.
 * @param {Address} address
 * @param {string} [node] A node or router; the cluster by default.
 * @param {boolean} [byDaemon] For the set `cluster`.
 */
export function askCharts(address, node, byDaemon) {
    const {since, until} = address.time;
    // A node and a router on one machine may have the same name.
    const kind = node && address.get('kind');
    return {
        series: cachedCall(REFRESH, 'metrics.series', {node, kind, since, until, byDaemon}),
        operations: cachedCall(REFRESH, 'ops.list'),
        ...node && kind !== 'router' ? {nodeGroups: cachedCall(REFRESH, 'groups', {node})} : {},
    };
}

/**
 * The time range to draw. It starts with the data, so that a new cluster fills its graphs.
 * A relative range always ends now, so that missing reports show as a gap.
 * @param {Address} address
 * @param {number | undefined} dataStart
 * @param {number} now
 */
export function fittedRange(address, dataStart, now) {
    const {since, until = now, isFixed} = address.time;
    const requested = isFixed ? Math.min(since, until - 1_000) : now - address.span[2] * 1_000;
    return [Math.max(requested, Math.min(until - MIN_RANGE, dataStart ?? (isFixed ? since : now))), until];
}

/** @type {(address: Address) => (since: number, until: number) => void} */
export const zoom = (address) => (since, until) => {
    const padding = Math.max(0, MIN_RANGE - (until - since)) / 2;
    location.hash = address.between(address.page, since - padding, until + padding);
};

/**
 * The operations that name a node or one of its groups, directly or through a sub-operation.
 * @type {(operations: any[], node: string, groups: {id: number}[]) => any[]}
 */
function involving(operations, node, groups) {
    const held = new Set(groups.map(({id}) => id));
    const ids = new Set(operations.filter(({from, to, group, work}) => [from, to].includes(node) || [group, work?.source, work?.target].some((id) => held.has(id)))
        .map(({id, parent}) => parent ?? id));
    return operations.filter(({id}) => ids.has(id));
}

/** @type {(operations: any[], address: Address, now: number) => import('./graph.js').Marker[]} */
export const operationMarkers = (operations, address, now) => operations.filter(({parent, step}) => !parent && step !== 'proposed').map((operation) => {
    const {id, step, startedAt, endedAt, reason} = operation;
    // A cancelled operation may be a proposal that never ran, so it gets no duration.
    const isCancelled = step === 'cancelled';
    return {
        at: startedAt, until: isCancelled ? startedAt : endedAt ?? now, href: address.to('operations', {op: id}),
        text: `${moment(startedAt)} ${operationTitle(operation)}${isCancelled ? ' (cancelled)' : ''}: ${brief(reason)}`,
    };
}).sort((a, b) => a.at - b.at);

/**
 * @param {Responses} data With the responses to `askCharts`.
 * @param {View} view
 * @param {keyof typeof SETS} kind
 */
export const charts = (data, view, kind) => h('div', {class: `graphs graphs-${kind}`, 'data-key': 'graphs'}, view.part(data.series, ({start, stepMillis, now, series, daemons = {}}) => {
    const {address} = view;
    const hasData = Object.values(series).some((values) => values.length);
    const operations = data.operations?.operations ?? [];
    const marked = kind === 'node' ? involving(operations, address.get('node'), data.nodeGroups?.groups ?? []) : operations;
    const shared = {
        // A value covers a whole step, and is drawn at its end: an effect never appears before its cause.
        start: start + stepMillis, step: stepMillis, range: fittedRange(address, hasData ? start : undefined, now),
        markers: operationMarkers(marked, address, now), onZoom: zoom(address),
    };
    const linesOf = daemonLines(daemons);
    const draw = (chart) => {
        const separate = linesOf(chart.byDaemon);
        return graph({
            ...chart, ...shared, unit: separate.length === COLORS ? `${chart.unit}, highest ${COLORS}` : chart.unit,
            lines: separate.length ? separate : chart.lines.map((one) => ({...one, values: series[one.field] ?? []})),
        });
    };
    return [
        exceedsRetention(address) && h('p', {class: 'legend'}, 'The controller keeps these graphs for one hour. Use Prometheus for a longer history.'),
        SETS[kind].map(draw),
    ];
}));
