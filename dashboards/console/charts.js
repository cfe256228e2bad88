// The standard graphs of the cluster or of one daemon, with the controller's operations marked.

import {cachedCall} from './api.js';
import {h} from './dom.js';
import {graph} from './graph.js';
import {operationTitle} from './operation.js';
import {brief, bytes, cores, count, latency, moment, present} from './words.js';

/** Times in this file are in milliseconds. */
const REFRESH = 4_000;
const MIN_RANGE = 60_000;
/** The hour that the controller keeps, and a minute of slack. */
const RETENTION = 3_660_000;

/** @param {Address} address */
export const exceedsRetention = (address) => address.time.since < present() - RETENTION;

const line = (field, label, color = '--series-1', isLimit = false) => ({field, label, color, isLimit});

const CHARTS = {
    requests: {title: 'Requests', unit: 'per second', format: count, minScale: 4, lines: [line('requests', 'Requests')]},
    errors: {title: 'Errors', unit: 'per second', format: count, minScale: 4, lines: [line('errors', 'Errors', '--bad')]},
    latency: {
        title: 'Latency', unit: 'per request', format: latency, minScale: 1_000,
        lines: [line('p50', 'p50'), line('p99', 'p99', '--series-2'), line('p999', 'p99.9', '--series-3')],
    },
    cpu: {title: 'CPU', unit: '% of one core', format: cores, minScale: 100, lines: [line('cpu', 'CPU')]},
    memory: {title: 'Memory', unit: 'bytes', format: bytes, isBytes: true, minScale: 1 << 20, lines: [line('memory', 'Resident')]},
    disk: {
        title: 'Disk', unit: 'bytes', format: bytes, isBytes: true, minScale: 1 << 20,
        lines: [line('diskUsed', 'Used'), line('diskTotal', 'Capacity', '--soft', true)],
    },
    lag: {title: 'Replication lag', unit: 'log entries', format: count, minScale: 10, lines: [line('lag', 'Slowest replica')]},
    copy: {title: 'Copy traffic', unit: 'bytes per second', format: bytes, isBytes: true, minScale: 4 << 10, lines: [line('copy', 'Copied')]},
};

const CLIENT_CHARTS = [CHARTS.requests, CHARTS.errors, CHARTS.latency];
const SETS = {summary: CLIENT_CHARTS, router: [...CLIENT_CHARTS, CHARTS.cpu, CHARTS.memory], node: Object.values(CHARTS), cluster: Object.values(CHARTS)};

/**
 * The requests that `charts` needs.
 * @param {Address} address
 * @param {string} [node] A node or router; the cluster by default.
 */
export function askCharts(address, node) {
    const {since, until} = address.time;
    // A node and a router on one machine may have the same name.
    const kind = node && address.get('kind');
    return {series: cachedCall(REFRESH, 'metrics.series', {node, kind, since, until}), operations: cachedCall(REFRESH, 'ops.list')};
}

/**
 * The time range to draw. A relative range starts with the data, so that a new cluster fills its graphs.
 * It always ends now, so that missing reports show as a gap.
 * @param {Address} address
 * @param {number | undefined} dataStart
 * @param {number} now
 */
export function fittedRange(address, dataStart, now) {
    const {since, until = now, isFixed} = address.time;
    if (isFixed) return [since, Math.max(until, since + 1_000)];
    return [Math.min(now - MIN_RANGE, Math.max(now - address.span[2] * 1_000, dataStart ?? now)), now];
}

/** @type {(address: Address) => (since: number, until: number) => void} */
export const zoom = (address) => (since, until) => {
    const padding = Math.max(0, MIN_RANGE - (until - since)) / 2;
    location.hash = address.between(address.page, since - padding, until + padding);
};

/**
 * @param {Responses} data
 * @param {Address} address
 * @param {number} now
 * @returns {import('./graph.js').Marker[]}
 */
export const operationMarkers = (data, address, now) => (data.operations?.operations ?? [])
    .filter((operation) => !operation.parent && operation.step !== 'proposed')
    .map((operation) => ({
        at: operation.startedAt, until: operation.endedAt ?? now, href: address.to('operations', {op: operation.id}),
        text: `${moment(operation.startedAt)} ${operationTitle(operation)}: ${brief(operation.reason)}`,
    })).sort((a, b) => a.at - b.at);

/**
 * @param {Responses} data With the responses to `askCharts`.
 * @param {View} view
 * @param {keyof typeof SETS} kind
 */
export const charts = (data, view, kind) => h('div', {class: `graphs graphs-${kind}`, 'data-key': 'graphs'}, view.part(data.series, ({start, stepMillis, now, series}) => {
    const {address} = view;
    const hasData = Object.values(series).some((values) => values.length);
    const shared = {
        // A value covers a whole step, and is drawn at its end: an effect never appears before its cause.
        start: start + stepMillis, step: stepMillis, range: fittedRange(address, hasData ? start + stepMillis : undefined, now),
        markers: operationMarkers(data, address, now), onZoom: zoom(address),
    };
    return [
        exceedsRetention(address) && h('p', {class: 'legend'}, 'The controller keeps these graphs for one hour. Use Prometheus for a longer history.'),
        SETS[kind].map((chart) => graph({...chart, ...shared, lines: chart.lines.map((one) => ({...one, values: series[one.field] ?? []}))})),
    ];
}));
