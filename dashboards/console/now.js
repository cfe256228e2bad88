// The first page: sentences about how it is, and the time behind it as one strip.

import {UNSELECTED} from './address.js';
import {askOnce, call, Failure} from './api.js';
import {bar, h, name, shape} from './dom.js';
import {runbook} from './runbook.js';
import {command, setBack} from './story.js';
import {clientOf, DROPPED, heldBy, without} from './who.js';
import {ofOperation} from './work.js';
import {brief, count, duration, list, moment, percent, present, several} from './words.js';

const COLUMNS = 240;
/// The newest of the story and of slow requests that are asked for.
const [ENTRIES, SLOW] = [200, 300];
/// How long ago a slow request still counts for how clients are.
const RECENT = 900_000;
const LOOKED = 'rangekeeper-looked';

/// When somebody looked here last, before this time.
const looked = Number(localStorage.getItem(LOOKED)) || undefined;
addEventListener('pagehide', () => localStorage.setItem(LOOKED, present()));

/// What may fail next takes seconds to find out. It changes with the nodes and what they hold; seldom, their numbers stay.
const dangersOnce = askOnce();
/// While nodes come and go forecasts must not pile up in the controller: the next one waits for this one.
let foreseen;
async function dangers(answer, isWanted) {
    const {nodes} = await answer;
    await foreseen?.catch(() => {});
    if (foreseen && !isWanted()) return foreseen;
    const question = {nodes: [], controllers: [], full: [], added: 0, load: [], data: [], settings: [], seconds: 1};
    return foreseen = dangersOnce(JSON.stringify([Math.floor(performance.now() / 600_000), nodes.map((node) => [node.name, node.state, node.replicas])]),
        () => call('forecast', {question, lose: [], fill: []}));
}

/// A picture is made of thousands of columns, and gets another one each minute.
const heatOnce = askOnce();

let rounds = 0;

function ask({address}) {
    const mine = ++rounds;
    const {since, until} = address.time;
    const table = address.get('table');
    const nodes = call('nodes');
    return {
        doctor: call('doctor'),
        nodes,
        heat: heatOnce(`${Math.floor(present() / 60_000)} ${address.to('now')}`, () => call('heat', {since, until, table, by: 'requests', limit: 1, columns: COLUMNS})),
        who: call('who', {limit: 50}),
        slow: call('slow', {since, table, limit: SLOW}),
        operations: call('ops.list'),
        story: call('story', {since, until, table, limit: ENTRIES}),
        // However much else has happened since.
        commands: call('story', {since, until, table, kind: 'change', limit: ENTRIES / 4}),
        ...looked ? {news: call('story', {since: looked, limit: ENTRIES})} : {},
        dangers: dangers(nodes, () => mine === rounds),
    };
}

const show = (data, view) => {
    const {address} = view;
    return [
        verdict(data, view),
        h('section', {class: 'card facts'},
            fact('Clients', clients(data, view), address.to('who')),
            fact('Data', whole(data, view), address.to('cluster')),
            fact('Under way', underWay(data, view), address.to('work')),
            fact('Most load by time', view.part(data.who, (who) => load(who, data, view)), address.to('heat', UNSELECTED)),
            fact('Changed by people', view.part(data.commands, (commands) => changes(commands, view)), address.to('story', {kind: 'change'})),
            looked ? fact('Since you last looked', view.part(data.news, (news) => newsOf(news)), address.to('story', {since: looked, span: undefined})) : []),
        h('section', {class: 'card'}, h('h2', {}, 'Requests and what happened'), strip(data, view)),
    ];
};

const fact = (title, text, href) => h('div', {class: 'fact'}, h('h2', {}, h('a', {href}, title)), h('p', {}, text));

function verdict(data, view) {
    return view.part(data.doctor, ({findings}) => {
        const urgent = findings.filter((one) => one.severity === 'critical');
        const others = findings.filter((one) => one.severity === 'warning');
        const notices = findings.filter((one) => one.severity === 'notice');
        const [kind, sentence] = urgent.length ? ['bad', 'Something has to be done now.']
            : others.length ? ['warn', 'Nothing is urgent. Look at this when you have time.'] : ['good', 'There is nothing that you have to do.'];
        return h('section', {class: `verdict ${kind}`, 'data-key': 'verdict'},
            h('h1', {}, sentence),
            foundOf([...urgent, ...others], data, view),
            notices.length > FOUND ? h('details', {}, h('summary', {}, several(notices.length, 'notice')),
                h('ul', {}, notices.map((one) => finding(one, data, view)))) : h('ul', {class: 'notices'}, notices.map((one) => finding(one, data, view))));
    });
}

/// Findings of one kind stand together: a lost rack has as many as nodes and groups.
const FOUND = 3;

function foundOf(findings, data, view) {
    const codes = [...new Set(findings.map((one) => one.code))];
    return h('ul', {}, codes.map((code) => {
        const same = findings.filter((one) => one.code === code);
        const rest = same.splice(same.length > FOUND + 1 ? FOUND : same.length);
        return [same.map((one) => finding(one, data, view)), rest.length ? h('li', {'data-key': code}, h('details', {},
            h('summary', {}, `${rest.length} more of that kind`), h('ul', {}, rest.map((one) => finding(one, data, view))))) : []];
    }));
}

const finding = (one, data, view) => h('li', {}, h('strong', {title: one.text}, linked(brief(one.text), data, view.address)), one.advice ? `: ${one.advice} ` : ' ', runbook(one));

/// The text with nodes, tables and groups as links to where one sees more, and does something about them.
function linked(text, data, address) {
    const nodes = new Set(data.nodes?.nodes?.map((node) => node.name));
    const zones = new Set(data.nodes?.nodes?.map((node) => node.zone));
    const tables = new Set(data.who?.tables?.map((table) => table.name));
    return text.split(/(\s+)/).map((word, place, all) => {
        const [, bare, end] = /^(.*?)([,.:;]?)$/.exec(word);
        const before = all[place - 2];
        const href = nodes.has(bare) ? address.to('cluster', {node: bare}) : before === 'table' && tables.has(bare) ? address.to('heat', {...UNSELECTED, table: bare})
            : before === 'zone' && zones.has(bare) ? address.to('cluster', {node: undefined})
            : before === 'group' && /^\d+$/.test(bare) ? address.story({group: bare}) : undefined;
        return href ? [h('a', {href}, name(bare)), end] : word;
    });
}

/// Findings about loads that no split relieves.
const PATTERNS = ['RK050', 'RK051', 'RK052'];

/// The busiest tables, the client that causes most of it, if one does, and what is wrong with it.
function load({tables, clients}, data, view) {
    const {address} = view;
    if (!tables.length) return 'no requests';
    const [first] = clients;
    const patterns = data.doctor?.findings?.filter((one) => PATTERNS.includes(one.code)) ?? [];
    return [
        tables.slice(0, 3).map((one) => [h('a', {class: 'share', href: address.to('heat', {...UNSELECTED, table: one.name === DROPPED ? undefined : one.name})},
            name(one.name), ` ${percent(one.nodesPercent)}`, bar(one.nodesPercent / 100)), ' ']),
        clients.length > 1 && first.routersPercent > 50
            ? ['most of it for ', h('a', {href: address.to('who', {client: clientOf(first)})}, name(clientOf(first)))] : [],
        patterns.slice(0, FOUND).map((one) => h('span', {class: 'next'}, linked(one.text, data, address), ' ', runbook(one))),
    ];
}

/// What an operator asks first: did anybody change something?
const CHANGES = 3;

function changes({entries, omitted}, view) {
    const done = entries.toReversed();
    if (!done.length) return 'nothing in this time';
    return [h('ul', {class: 'plain'}, done.slice(0, CHANGES).map((one) => h('li', {'data-key': `${one.at} ${one.command?.number}`},
        h('a', {href: view.address.around('story', one.at, 60)}, moment(one.at, false)), ' ', command(one), ' ', setBack(one, view)))),
    done.length > CHANGES || omitted ? h('a', {href: view.address.to('story', {kind: 'change'})}, 'earlier ones') : []];
}

/// The groups that findings of a code begin with.
const groupsOf = ({findings}, code) => findings.filter((one) => one.code === code).map((one) => /\d+/.exec(one.text)?.[0]);
const [UNSERVED, LACKING] = ['RK010', 'RK011'];

function clients(data, view) {
    return view.part(data.who, (who) => view.part(data.slow, ({requests}) => {
        const recent = requests.filter((one) => one.at > present() - RECENT);
        const areServed = !data.doctor?.findings || !groupsOf(data.doctor, UNSERVED).length;
        const lack = without(data);
        return [h('strong', {}, !areServed ? 'Some get no answer. ' : recent.length ? `Some had to wait${who.answers?.errors ? ', some got errors' : ''}. `
            : who.answers?.errors ? 'Some got errors. ' : lack ? '' : 'All are served well. '), lack,
        `In the last ${duration(Math.round(who.seconds) * 1_000)}: ${[`${count(who.operations)} requests/s`, ...answered(who.answers)].join(', ')}.`,
        h('br'), 'In the last 15 minutes ', recent.length
            ? [recent.length === SLOW ? 'at least ' : '', several(recent.length, 'request'), ' took long', whose(recent, view)] : 'none took long'];
    }));
}

/// How fast and how well, as far as routers tell it.
function answered(answers) {
    if (!answers) return [];
    const {slowestPercentMs: time, errors, commands, without: older} = answers;
    return [...time === null ? [] : [`p99 about ${time < 10 ? `${time.toFixed(1)} ms` : duration(time)}`],
        (errors ? `${several(errors, 'error')} in ${several(commands, 'command')} (${errors / commands < 1e-4 ? 'below 0.01 %' : percent(errors / commands * 100)})` : 'no errors')
        + (older.length ? ` (latency and errors exclude ${list(older)}: older version)` : '')];
}

/// Where most of them waited, and the slowest.
function whose(requests, view) {
    const {address} = view;
    const held = Map.groupBy(requests, heldBy);
    const [node, same] = [...held].sort(([, one], [, other]) => other.length - one.length)[0];
    const slowest = requests.reduce((most, one) => one.took_ms > most.took_ms ? one : most);
    return [
        node && same.length * 2 > requests.length ? [same.length === requests.length ? '' : `, ${same.length} of them`, ' at ',
            h('a', {href: address.to('cluster', {node})}, name(node))] : [],
        '; the slowest: ', h('a', {href: address.around('who', slowest.at, 60)}, `${slowest.command} `, name(slowest.table || slowest.key)),
        ' for ', name(clientOf({...slowest, name: slowest.client})), `, ${duration(slowest.took_ms)}`,
    ];
}

function whole(data, view) {
    return view.part(data.doctor, (doctor) => {
        const [alone, fewer] = [UNSERVED, LACKING].map((code) => groupsOf(doctor, code));
        const groups = (some) => `${some.length === 1 ? 'group' : 'groups'} ${list(some)}`;
        return [
            h('strong', {}, alone.length ? `Outage of ${groups(alone)}. ` : fewer.length ? `Replicas are missing in ${groups(fewer)}. `
                : doctor.isWhole ? 'Everything has all its copies. ' : 'Not all copies are there. '),
            alone.length || data.dangers === undefined || data.dangers instanceof Failure ? '' : h('span', {class: 'next'}, next(data.dangers), data.dangers.lack ? `. ${brief(data.dangers.lack)}` : ''),
        ];
    });
}

/// What may die next.
export function next(forecast) {
    const found = forecast.dangers.map((one) => `${one.zone ? `zone ${one.zone}` : one.nodes.join(' together with ')} would stop `
        + (one.groups.length > 4 ? `${one.groups.length} groups` : `${one.groups.length === 1 ? 'group' : 'groups'} ${list(one.groups)}`));
    const isSingle = forecast.dangers.some((one) => !one.zone && one.nodes.length === 1);
    const isDown = forecast.outages.some((one) => one.lasts === undefined);
    return [...isSingle ? [] : [isDown ? 'One more node would stop no further group' : 'Tolerates any single node failure'], ...found.slice(0, 3), ...found.length > 3 ? [`${found.length - 3} more`] : []].join('; ');
}

function underWay(data, view) {
    return view.part(data.operations, ({operations}) => {
        const open = operations.filter((one) => !one.finished);
        const [proposed, running] = [open.filter((one) => one.step === 'proposed'), open.filter((one) => one.step !== 'proposed')];
        return [running.length ? list(running.map((one) => `${ofOperation(one)}, ${one.percent} %`), 3) : 'nothing',
            proposed.length ? h('strong', {}, `; ${several(proposed.length, 'proposal')} ${proposed.length === 1 ? 'waits' : 'wait'} for you`) : ''];
    });
}

const NEWS = {operation: ['operation'], command: ['command'], leaders: ['change of leaders', 'changes of leaders'],
    daemon: ['daemon came or went', 'daemons came or went'], finding: ['finding'], alert: ['alert'], decision: ['decision']};

function newsOf({entries, omitted}) {
    const words = Object.entries(NEWS).map(([kind, text]) => [entries.filter((one) => one.kind === kind).length, text])
        .filter(([number]) => number > 0).map(([number, text]) => several(number, ...text));
    return `${words.join(', ') || 'nothing happened'}${omitted ? ', and more before' : ''} (${moment(looked, false)})`;
}

// The strip

const HEIGHT = 100;
const LANES = {people: ['command'], decisions: ['operation', 'leaders'], troubles: ['alert', 'finding', 'daemon']};
/// Of the strip's width: what is closer together is one mark.
const NEAR = 0.01;

/// What a lane has, with those together that would hide each other.
function marksOf(entries, kinds, span) {
    const marks = [];
    for (const entry of entries.filter((one) => kinds.includes(one.kind))) {
        const last = marks.at(-1);
        if (last && entry.at - last[0].at < span * NEAR) last.push(entry); else marks.push([entry]);
    }
    return marks;
}

/// Of what routers count together.
const TROUBLE = 300_000;

/// When requests were slow and when they failed, of all tables: a lane each, the more the darker.
function troubleLanes(answers, {address}) {
    const {since, end} = address.time;
    const share = (at) => Math.max(0, Math.min(1, (at - since) / (end - since))) * 100;
    const inside = answers?.troubles.filter((one) => one.at + TROUBLE > since && one.at < end) ?? [];
    return [['slow', 'slow answer'], ['errors', 'error']].map(([field, word]) => {
        const most = Math.max(...inside.map((one) => one[field]));
        return h('div', {class: `lane ${field}`, role: 'group', 'aria-label': `${word}s`}, inside.filter((one) => one[field]).map((one) => {
            const text = `${moment(one.at, false)} to ${moment(one.at + TROUBLE, false)}: ${several(one[field], word)}`;
            return h('a', {
                tabindex: -1, title: text, 'aria-label': text,
                href: address.to(field === 'slow' ? 'who' : 'story', {since: one.at, until: one.at + TROUBLE, span: undefined}),
                style: {left: `${share(one.at)}%`, width: `${share(one.at + TROUBLE) - share(one.at)}%`, opacity: 0.4 + 0.6 * Math.log1p(one[field]) / Math.log1p(most)},
            });
        }));
    });
}

function strip(data, view) {
    const {since, end} = view.address.time;
    const place = (at) => `${(at - since) / (end - since) * 100}%`;
    const isInside = (one) => one.at >= since && one.at <= end;
    const rates = view.part(data.heat, ({columns, rows}) => {
        const points = columns.map((column, index) => ({
            at: column.at, rate: column.seconds ? rows.reduce((sum, row) => sum + row.amounts[index], 0) / column.seconds : undefined,
        }));
        const most = Math.max(1, ...points.map((one) => one.rate ?? 0));
        const step = data.heat.stepSeconds * 1_000;
        const x = (at) => (at - since) / (end - since) * 1_000;
        const known = points.filter((one) => one.rate !== undefined);
        return [
            shape('svg', {viewBox: `0 0 1000 ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img',
                'aria-label': `requests per second, at most ${count(most)}`},
            known.map((one) => shape('rect', {x: x(one.at), width: Math.max(1, x(one.at + step) - x(one.at)) + 0.3,
                y: HEIGHT - one.rate / most * HEIGHT, height: one.rate / most * HEIGHT}))),
            h('span', {class: 'most'}, `${count(most)}/s`),
        ];
    });
    const slow = data.slow?.requests?.filter(isInside) ?? [];
    const answers = data.who?.answers;
    const slowest = Math.max(1_000, ...slow.map((one) => one.took_ms));
    const happened = [...data.commands?.entries ?? [], ...data.story?.entries?.filter((one) => one.kind !== 'command') ?? []].filter(isInside);
    const lacking = [data.story?.omitted ? `events before ${moment(data.story.entries[0].at, false)}` : '',
        data.slow?.requests?.length === SLOW ? `slow requests before ${moment(data.slow.requests[0].at, false)}` : ''].filter(Boolean);
    const mark = (entries, kinds) => {
        const [first, last] = [entries[0], entries.at(-1)];
        const text = entries.slice(0, 8).map((one) => `${moment(one.at)} ${one.text || one.command?.verb}`).join('\n') + (entries.length > 8 ? `\n${entries.length - 8} more` : '');
        return h('a', {
            // The worst of them gives the colour.
            class: `mark ${kinds.find((kind) => entries.some((one) => one.kind === kind))} ${entries.length > 1 ? 'several' : ''}`,
            style: {left: place(first.at)}, title: text, 'aria-label': text,
            href: view.address.to('story', {since: first.at - 60_000, until: last.at + 60_000, span: undefined}),
        });
    };
    return h('div', {class: 'strip'},
        h('div', {class: 'load'}, rates, slow.map((one) => h('a', {
            class: 'slow', tabindex: -1, href: view.address.around('who', one.at, 5), title: `${moment(one.at)}: ${duration(one.took_ms)}`,
            style: {left: place(one.at), bottom: `${Math.min(92, Math.log(one.took_ms) / Math.log(slowest) * 90)}%`},
        }))),
        troubleLanes(answers, view),
        Object.entries(LANES).map(([lane, kinds]) => h('div', {class: 'marks', role: 'group', 'aria-label': lane},
            marksOf(happened, kinds, end - since).map((entries) => mark(entries, kinds)))),
        h('div', {class: 'axis'}, h('span', {}, moment(since, false)), h('span', {}, moment((since + end) / 2, false)), h('span', {}, moment(end, false))),
        h('p', {class: 'legend'}, h('i', {class: 'slow'}), ' slow request ',
            Object.values(LANES).flat().map((kind) => [h('i', {class: `mark ${kind}`}), ` ${kind} `])),
        answers ? h('p', {class: 'legend'}, h('i', {class: 'lane slow'}), ' slow answers ', h('i', {class: 'lane errors'}),
            ` errors: of all tables, by 5 minutes, known of the last ${duration(Math.round(answers.troubleSeconds) * 1_000)}`) : [],
        lacking.length ? h('p', {class: 'legend'}, `Too many to be drawn: ${lacking.join(', and ')}.`) : []);
}

export default {title: 'Now', uses: () => ['table'], every: 5_000, patient: ['dangers'], ask, view: show};
