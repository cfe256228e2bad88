// A time series graph. dygraphs draws the axes and lines. The legend and markers are our own elements, because the
// library's are built from HTML strings with inline styles, which the content security policy forbids.

import {h, patchChildren} from './dom.js';
import {isDark} from './theme.js';
import {clock, day, moment} from './words.js';

/**
 * @typedef {object} Line
 * @property {string} label
 * @property {(number | null)[]} values One per step; null leaves a gap.
 * @property {string} color The name of a CSS variable.
 * @property {boolean} [isLimit] Drawn dashed.
 *
 * @typedef {{at: number, until: number, text: string, href: string}} Marker
 *
 * @typedef {object} GraphOptions Times are Unix milliseconds.
 * @property {string} title
 * @property {string} unit The label of the vertical axis.
 * @property {(value: number) => string} format
 * @property {number} minScale The vertical axis reaches at least this value, so that noise looks small.
 * @property {boolean} [isBytes] Puts ticks at powers of two.
 * @property {boolean} [isLogarithmic] For positive values that span decades, so that one spike does not flatten the rest.
 * @property {number} start The time of the first value.
 * @property {number} step
 * @property {Line[]} lines
 * @property {number[]} range The visible time range.
 * @property {Marker[]} markers In time order.
 * @property {(since: number, until: number) => void} onZoom
 */

const MARKER_WIDTH_PX = 22;

/** @type {Promise<unknown> | undefined} */
let library;

/** Loaded on first use, so that it does not delay the first view. */
const loadLibrary = () => library ??= new Promise((resolve, reject) => {
    const script = h('script', {src: 'dygraph.min.js'});
    script.onload = () => {
        Dygraph.PLUGINS = [Dygraph.Plugins.Axes, Dygraph.Plugins.Grid];
        resolve();
    };
    script.onerror = () => {
        script.remove();
        library = undefined;
        reject(new Error('The chart library could not be loaded'));
    };
    document.head.append(script);
});

/**
 * Groups items that would overlap on a time axis.
 * @template {{at: number}} T
 * @param {T[]} items In time order.
 * @param {number} distance In milliseconds.
 * @returns {T[][]}
 */
export function groupNearby(items, distance) {
    const groups = [];
    for (const item of items) {
        const last = groups.at(-1);
        if (last && item.at - last[0].at < distance) last.push(item); else groups.push([item]);
    }
    return groups;
}

/** Round values from zero to at least `peak`. The library's own ticks often leave a small graph with a single label. */
function valueTicks(peak, isBytes) {
    const minStep = peak / 5;
    const decade = 10 ** Math.floor(Math.log10(minStep));
    const step = isBytes ? 2 ** Math.ceil(Math.log2(minStep)) : decade * [1, 2, 5, 10].find((factor) => decade * factor >= minStep);
    return Array.from({length: Math.ceil(peak / step) + 1}, (_, index) => index * step);
}

/** Powers of ten from at most `low` to at least `peak`, over two decades or more. */
function decadeTicks(low, peak) {
    const top = Math.ceil(Math.log10(peak));
    const bottom = Math.min(top - 2, Math.floor(Math.log10(Math.max(1, low))));
    return Array.from({length: top - bottom + 1}, (_, index) => 10 ** (bottom + index));
}

function timeLabel(date, granularity) {
    return granularity >= Dygraph.Granularity.DAILY ? day(date).slice(5) : clock(date, granularity < Dygraph.Granularity.MINUTELY);
}

/** @type {Set<TimeGraph>} The graphs on the page, which share one cursor. */
const graphs = new Set();

/** @param {number} [at] */
function moveCursor(at) {
    for (const one of graphs) one.setCursor(at);
}

class TimeGraph extends HTMLElement {
    /** @type {GraphOptions} */
    #options;
    #chart;
    #parts;
    /** What the chart shows. Pages redraw far more often than their series change. */
    #signature;
    /** @type {number | undefined} */
    #cursorTime;

    connectedCallback() {
        this.#parts = Object.fromEntries(['plot', 'markers', 'cursor', 'message', 'values'].map((part) => [part, h('div', {class: `graph-${part}`})]));
        const {plot, markers, cursor, message, values} = this.#parts;
        const area = h('div', {
            class: 'graph-area', tabindex: 0, role: 'group', 'aria-label': 'Graph. Arrow keys select a time.',
            onpointermove: (event) => moveCursor(this.#chart?.toDataXCoord(event.clientX - plot.getBoundingClientRect().left)),
            onpointerleave: () => moveCursor(),
            onkeydown: (event) => this.#handleKey(event),
        }, plot, cursor, message, markers);
        area.onfocus = () => values.setAttribute('aria-live', 'polite');
        area.onblur = () => {
            values.removeAttribute('aria-live');
            moveCursor();
        };
        cursor.hidden = true;
        this.replaceChildren(area, values);
        graphs.add(this);
    }

    disconnectedCallback() {
        graphs.delete(this);
        this.#chart?.destroy();
        this.#chart = this.#signature = undefined;
    }

    /** @param {GraphOptions} options */
    update(options) {
        this.#options = options;
        loadLibrary().then(() => this.#render(), (error) => { this.#parts.message.textContent = error.message; });
    }

    /** @param {number} [at] Without a time, the legend shows the latest values. */
    setCursor(at) {
        this.#cursorTime = at;
        if (!this.#chart) return;
        const {start, step, lines, format, range} = this.#options;
        const {cursor, values} = this.#parts;
        const isSelected = at >= range[0] && at <= range[1];
        const index = isSelected ? Math.round((at - start) / step) : this.#latestIndex();
        const time = start + index * step;
        cursor.hidden = !isSelected || time < range[0] || time > range[1];
        cursor.style.left = `${this.#chart.toDomXCoord(time)}px`;
        patchChildren(values, [...lines.map((line) => {
            const value = line.values[index] ?? null;
            return h('span', {'data-line': line.label, 'data-value': value}, h('i', {style: {background: `var(${line.color})`}}), `${line.label} `,
                h('strong', {}, value === null ? 'no data' : format(value)));
        }), h('time', {}, isSelected ? moment(time) : '')]);
    }

    /** The last steps may still be incomplete. Anything older must not pass for the current value. */
    #latestIndex() {
        const {start, step, lines, range} = this.#options;
        const end = Math.floor((range[1] - start) / step);
        return [end, end - 1, end - 2].find((index) => lines.some((line) => Number.isFinite(line.values[index]))) ?? end;
    }

    /** @param {KeyboardEvent} event */
    #handleKey(event) {
        const {start, step, range: [since, until]} = this.#options;
        const latest = start + this.#latestIndex() * step;
        const current = this.#cursorTime ?? latest;
        const distance = step * (event.shiftKey ? 10 : 1);
        const target = {ArrowLeft: current - distance, ArrowRight: current + distance, Home: since, End: latest}[event.key];
        if (target === undefined || event.altKey || event.metaKey) return;
        event.preventDefault();
        moveCursor(Math.max(since, Math.min(until, target)));
    }

    #render() {
        const signature = JSON.stringify([this.#options, isDark(), innerWidth]);
        if (!this.isConnected || signature === this.#signature) return;
        this.#signature = signature;
        const {start, step, lines, range, isLogarithmic} = this.#options;
        // A logarithmic axis has no zero.
        const drawn = (value) => isLogarithmic && value === 0 ? 1 : value ?? null;
        const rows = lines[0].values.map((_, index) => [start + index * step, ...lines.map((line) => drawn(line.values[index]))]);
        const known = rows.flatMap((row) => row.slice(1)).filter(Number.isFinite);
        this.#parts.message.textContent = known.length ? '' : 'No data in this time range';
        // The library rejects an empty table.
        const file = rows.length ? rows : [[range[0], ...lines.map(() => null)]];
        const settings = this.#chartSettings(known);
        if (this.#chart) {
            this.#chart.resize();
            this.#chart.updateOptions({...settings, file});
        } else {
            this.#chart = new Dygraph(this.#parts.plot, file, settings);
        }
        this.#renderMarkers();
        this.setCursor(this.#cursorTime);
    }

    /** @param {number[]} values */
    #chartSettings(values) {
        const {lines, range, format, minScale, isBytes, isLogarithmic = false, onZoom} = this.#options;
        const style = getComputedStyle(this);
        const color = (variable) => style.getPropertyValue(variable).trim();
        const fontSize = Math.round(parseFloat(style.fontSize) * 0.78);
        const peak = Math.max(minScale, ...values);
        const ticks = isLogarithmic ? decadeTicks(Math.min(peak, ...values), peak) : valueTicks(peak, isBytes);
        const isFilled = !isLogarithmic && lines.filter((line) => !line.isLimit).length === 1;
        return {
            // By position, because a daemon may have any name.
            labels: ['Time', ...lines.map((_, index) => `line ${index}`)],
            series: Object.fromEntries(lines.map((line, index) => [`line ${index}`, {
                color: color(line.color), fillGraph: isFilled && !line.isLimit, strokePattern: line.isLimit ? [5, 4] : null,
            }])),
            dateWindow: range, logscale: isLogarithmic, valueRange: [ticks[0], ticks.at(-1) * (isLogarithmic ? 1.5 : 1.06)], yRangePad: 2,
            strokeWidth: 1.75, pointSize: 2, highlightCircleSize: 0, fillAlpha: 0.1, rightGap: 12,
            gridLineColor: color('--line'), gridLineWidth: 1, axisLineColor: color('--line'), axisLabelFontSize: fontSize,
            axes: {
                x: {ticker: Dygraph.dateTicker, axisLabelFormatter: timeLabel, drawGrid: false, pixelsPerLabel: fontSize * 6, axisLabelWidth: fontSize * 5},
                y: {ticker: () => ticks.map((value) => ({v: value, label: value ? format(value) : '0'})), axisLabelWidth: fontSize * 4.6},
            },
            // Only dragging with a mouse: the library's touch gestures would block scrolling.
            interactionModel: {mousedown: Dygraph.defaultInteractionModel.mousedown, willDestroyContextMyself: true},
            zoomCallback: (since, until) => {
                // The URL holds the range. Undo the library's own zoom, which may also be vertical.
                this.#signature = undefined;
                this.#render();
                if (since !== range[0] || until !== range[1]) onZoom(since, until);
            },
        };
    }

    #renderMarkers() {
        const {markers, range: [since, until]} = this.#options;
        const visible = markers.filter((marker) => marker.until >= since && marker.at <= until).map((marker) => ({...marker, at: Math.max(since, marker.at)}));
        const x = (at) => this.#chart.toDomXCoord(Math.min(until, at));
        const groups = groupNearby(visible, (until - since) * MARKER_WIDTH_PX / this.#chart.getArea().w);
        patchChildren(this.#parts.markers, groups.map((group) => {
            const [first] = group;
            const width = x(Math.max(...group.map((marker) => marker.until))) - x(first.at);
            const label = group.length === 1 ? first.text : `${group.length} operations`;
            const flag = {class: 'flag', title: label, 'aria-label': label, style: {left: `${x(first.at)}px`}};
            return h('div', {class: 'marker', 'data-key': first.href},
                h('span', {class: 'band', style: {...flag.style, width: `${width}px`}}),
                group.length === 1 ? h('a', {...flag, href: first.href}, '◆') : h('details', {class: 'menu'}, h('summary', flag, group.length),
                    h('div', {class: 'popup'}, group.map((marker) => h('a', {href: marker.href}, marker.text)))));
        }));
    }
}

customElements.define('time-graph', TimeGraph);

/** @param {GraphOptions} options */
export function graph(options) {
    const element = h('time-graph', {});
    element.draw = (/** @type {TimeGraph} */ mounted) => mounted.update(options);
    return h('figure', {class: 'card graph', 'data-key': options.title, 'data-graph': options.title},
        h('figcaption', {class: 'card-header'}, h('h2', {}, options.title), h('span', {class: 'muted'}, options.unit)), element);
}
