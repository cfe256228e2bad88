// The Metrics page: all graphs of the cluster, a node or a router.

import {cachedCall} from './api.js';
import {askCharts, charts} from './charts.js';
import {compareNames, pageHeader} from './components.js';
import {h} from './dom.js';
import {duration} from './words.js';

/** @type {(members: any[], selected: any, address: Address) => HTMLElement} */
function sourcePicker(members, selected, address) {
    const target = (member) => address.to('metrics', {node: member?.name, kind: member?.kind});
    const group = (label, kind) => h('optgroup', {label}, members.filter((member) => member.kind === kind).sort((a, b) => compareNames(a.name, b.name))
        .map((member) => h('option', {value: target(member)}, member.name)));
    return h('label', {class: 'inline'}, 'Source', h('select', {value: target(selected), onchange: (event) => { location.hash = event.target.value; }},
        h('option', {value: target()}, 'Cluster'), group('Nodes', 'node'), group('Routers', 'router')));
}

/** The last known members. They outlive navigation, so that arrow keys can step through the picker. */
let members = [];

/** @type {Page} */
const page = {
    title: 'Metrics', uses: () => ['node'], every: 5_000, isHistory: true,
    ask: ({address}) => ({...askCharts(address, address.get('node'), address.get('node') ? undefined : true), overview: cachedCall(30_000, 'overview')}),
    view(data, view) {
        const {address} = view;
        const source = address.get('node');
        members = data.overview?.members ?? members;
        const find = (kind) => members.find((member) => member.name === source && member.kind === kind);
        const selected = source ? find(address.get('kind') ?? 'node') ?? find('router') ?? {name: source, kind: 'node'} : undefined;
        const step = data.series?.stepMillis;
        return [
            pageHeader('Metrics', {
                subtitle: [step ? `${duration(step)} resolution · ` : '', 'Drag to zoom · ', h('span', {class: 'operation-symbol'}, '◆'), ' marks an operation'],
                actions: sourcePicker(members, selected, address),
            }),
            charts(data, view, selected?.kind === 'router' ? 'router' : selected ? 'node' : 'cluster'),
        ];
    },
};

export default page;
