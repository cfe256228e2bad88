// Who takes up the cluster's time, and which requests took long.

import {UNSELECTED} from './address.js';
import {call} from './api.js';
import {bar, h, name, table} from './dom.js';
import {before, bytes, count, duration, list, moment, percent} from './words.js';

const SLOW = 100;
/// Of tables and of clients, until somebody wants more: slow requests stand below them.
const BUSIEST = 10;
/// Commands that answer all keys or values of a table.
const WHOLE = ['hgetall', 'hkeys', 'hvals'];

/// The line of tables whose names nobody knows any more.
export const DROPPED = '(dropped tables)';

function ask({address}) {
    const {since, until} = address.time;
    return {
        who: call('who', {limit: 50}),
        // One more tells that there are earlier ones.
        slow: call('slow', {since, until, table: address.get('table'), name: address.get('client'), limit: SLOW + 1}),
    };
}

const show = (data, view) => {
    const {address, own} = view;
    const [wantedTable, wantedClient] = [address.get('table'), address.get('client')];
    const busiest = (kind, columns, lines, key) => h('section', {class: 'card', 'data-key': kind}, h('h2', {}, kind),
        table(columns, own[kind] ? lines : lines.slice(0, BUSIEST), {key, caption: kind}),
        lines.length > BUSIEST ? h('p', {}, h('button', {class: 'plain', onclick: () => { own[kind] = !own[kind]; view.redraw(); }},
            own[kind] ? 'Fewer' : `${lines.length - BUSIEST} more`)) : []);
    const requests = h('section', {class: 'card', 'data-key': 'slow'}, h('h2', {}, 'Requests that took long'), view.part(data.slow, (answer) => slow(answer.requests, view)));
    // Whoever chose a time came for these: the figures are always those of now.
    const {isFixed} = address.time;
    return [
        h('h1', {}, 'Who causes the load'),
        without(data),
        isFixed ? requests : [],
        view.part(data.who, (who) => {
            if (!who.tables.length) return h('p', {}, 'No requests in the last minute.');
            const tables = who.tables.filter((one) => !wantedTable || one.name === wantedTable);
            const clients = who.clients.filter((one) => !wantedClient || clientOf(one) === wantedClient);
            const figures = [['operations/s', (one) => count(one.operations), true], ['records/s', (one) => count(one.records), true],
                ['in/s', (one) => bytes(one.receivedBytes), true], ['out/s', (one) => bytes(one.sentBytes), true]];
            const share = (title, field) => [title, (one) => [bar(one[field] / 100), ' ', percent(one[field])], true];
            return [
                h('p', {}, `Figures of the last ${duration(who.seconds * 1_000)}, the busiest first.`),
                busiest('Tables', [
                    ['table', (one) => h('a', {href: address.to('who', {table: one.name})}, name(one.name))],
                    share('time of nodes', 'nodesPercent'), share('of routers', 'routersPercent'), ...figures,
                    ['', (one) => one.name === DROPPED ? '' : h('a', {href: address.to('heat', {table: one.name, client: undefined})}, 'which keys')],
                ], tables, (one) => one.name),
                busiest('Clients', [
                    ['client', (one) => h('a', {href: address.to('who', {client: clientOf(one)})}, name(one.name || '(no name)'))],
                    ['user', (one) => name(one.user || '-')], ['address', (one) => name(one.address)],
                    share('time of routers', 'routersPercent'), ...figures,
                    ['', (one) => one.tables.length ? h('a', {href: address.to('heat', {client: clientOf(one), table: undefined}), title: list(one.tables)}, 'which keys') : ''],
                ], clients, (one) => `${one.name} ${one.user} ${one.address}`),
            ];
        }),
        isFixed ? [] : requests,
    ];
};

/// Daemons that did not answer, so that figures lack theirs.
export function without({who, slow}) {
    const silent = new Map([who, slow].flatMap((answer) => answer?.without ?? []).map((one) => [one.name, one.reason]));
    return silent.size ? h('span', {class: 'warning'}, `Without the figures of ${list([...silent.keys()])}: ${[...silent.values()][0]}. `) : undefined;
}

/// What people know it by.
export const clientOf = (one) => one.name || one.user || one.address;

function slow(requests, view) {
    const {address} = view;
    const {since, isFixed} = address.time;
    const shown = requests.toReversed();
    if (!shown.length) return h('p', {}, 'None in this time.');
    const most = Math.max(...shown.map((one) => one.took_ms));
    return [
        isFixed ? h('p', {}, h('a', {href: address.to('who', {since: undefined, until: undefined})}, 'Those of all times')) : [],
        shown.slice(0, SLOW).map((one) => h('details', {class: 'request', 'data-key': `${one.router} ${one.at} ${one.took_ms} ${one.key}`},
            h('summary', {}, h('time', {}, moment(one.at)), h('strong', {}, duration(one.took_ms)), bar(one.took_ms / most, 'slow'),
                h('span', {class: 'text'}, `${one.command} `, name(one.table), ' ', name(one.key), ' ', h('em', {}, name(clientOf({...one, name: one.client}))))),
            h('div', {class: 'more'},
                h('p', {}, `${one.result}, ${bytes(one.bytes)}, by ${one.router}, for `, name([one.client, one.user, one.address].filter(Boolean).join(' '))),
                stages(one),
                WHOLE.includes(one.command.toLowerCase()) ? h('p', {}, 'It wants the whole table at once, and others wait meanwhile. HSCAN gives it in pages: have this client use that.') : [],
                h('p', {class: 'ways'},
                    h('a', {href: address.around('who', one.at, 1, {table: undefined, client: undefined})}, 'what else was slow in that second'),
                    h('a', {href: address.around('story', one.at, 60, {table: undefined})}, 'what happened then'),
                    one.table ? h('a', {href: address.around('heat', one.at, 1_800, {...UNSELECTED, table: one.table})}, 'its keys then') : [])))),
        shown.length > SLOW ? h('p', {}, h('a', {href: address.to('who', {since, until: before(shown[SLOW].at, shown[0].at), span: undefined})}, 'Earlier ones')) : [],
    ];
}

/// The node that had it longest; undefined: none.
export const heldBy = (one) => one.tried?.length ? one.tried.reduce((most, stay) => stay.took_ms > most.took_ms ? stay : most).node ?? undefined
    : one.node ?? undefined;

/// Where its time went: each node that had it.
function stages(one) {
    const tried = one.tried ?? [];
    const stays = tried.length > 1 || tried.length === 1 && !tried[0].node
        ? tried.map((stay) => [stay.node ? `at ${stay.node}` : 'without a node to ask', stay.took_ms, stay.reason])
        : one.node ? [['in the router', one.queue_ms], [`at ${one.node}`, one.upstream_ms]] : [];
    return h('ul', {class: 'stages'}, stays.map(([where, time, reason]) => h('li', {},
        h('span', {}, where), bar(time / Math.max(1, one.took_ms), 'slow'), h('span', {}, duration(time), reason ? ` (${reason})` : ''))));
}

export default {title: 'Who', uses: () => ['table', 'client'], every: 10_000, ask, view: show};
