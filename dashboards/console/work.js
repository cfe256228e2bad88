// Operations, what rules propose, and the settings that rules go by.

import {UNSELECTED} from './address.js';
import {call} from './api.js';
import {changeButton, undoButton} from './change.js';
import {bar, h, name} from './dom.js';
import {bytes, duration, list, moment, several} from './words.js';

const ENDED = 50;

const ask = () => ({operations: call('ops.list'), settings: call('config.list')});

/// `split of orders`, `replace node node-2`, `transfer of group 3 from node-1 to node-2`.
export function ofOperation(one) {
    const kind = one.kind.replace(/([A-Z])/g, ' $1').toLowerCase();
    const what = one.work ? [`of ${one.work.table}`] : one.group ? [`of group ${one.group}`, one.from && `from ${one.from}`, one.to && `to ${one.to}`] : [one.from];
    return [kind, ...what].filter(Boolean).join(' ');
}

const show = (data, view) => [
    h('h1', {}, 'Work'),
    view.part(data.operations, ({operations}) => {
        // Those that others have begun stand with them.
        const tops = operations.filter((one) => !one.parent).reverse();
        const [proposed, running, ended] = [
            tops.filter((one) => one.step === 'proposed'), tops.filter((one) => !one.finished && one.step !== 'proposed'), tops.filter((one) => one.finished)];
        return [
            h('section', {class: 'card', 'data-key': 'proposed'}, h('h2', {}, 'Waits for you'),
                proposed.length ? proposed.map((one) => proposal(one, view)) : h('p', {}, 'No rule proposes anything.')),
            h('section', {class: 'card', 'data-key': 'running'}, h('h2', {}, 'Under way'),
                running.length ? running.map((one) => operation(one, view)) : h('p', {}, 'Nothing.'),
                h('p', {class: 'ways'}, changeButton(view, 'Even out the load …', {verb: 'rebalance', given: {}, title: 'Even out replicas, requests, bytes and leaders'}))),
            h('section', {class: 'card', 'data-key': 'ended'}, h('h2', {}, 'Ended'),
                ended.length ? ended.slice(0, ENDED).map((one) => past(one, view)) : h('p', {}, 'Nothing yet.'),
                ended.length > ENDED ? h('p', {}, `${several(ended.length - ENDED, 'earlier one')}: `, h('a', {href: view.address.story({kind: 'operation'})}, 'Story')) : []),
        ];
    }),
    h('section', {class: 'card', 'data-key': 'settings'}, h('h2', {}, 'Rules and settings'), view.part(data.settings, ({settings}) => changes(settings, view))),
];

const title = (one, view) => h('strong', {}, h('a', {href: view.address.story({op: one.id})}, `${one.id}`), ` ${ofOperation(one)}`);

const proposal = (one, view) => h('div', {class: 'job', 'data-key': `${one.id}`},
    h('p', {}, title(one, view), `: ${one.reason}`),
    h('p', {class: 'ways'},
        changeButton(view, 'See the plan', {verb: 'ops.apply', given: {operation: one.id}, title: `What rule ${one.origin} proposes`,
            text: 'What the rule has left open is chosen when it begins, and may differ from this plan.'}, ''),
        changeButton(view, 'Drop it', {verb: 'ops.cancel', given: {operation: one.id}, title: `Drop proposal ${one.id}`, text: one.reason})));

function operation(one, view) {
    const act = (text, verb, meaning) => changeButton(view, text, {verb, given: {operation: one.id}, title: `${text} operation ${one.id}`, text: meaning});
    const copied = one.bytesTotal ? `${bytes(one.bytesDone)} of ${bytes(one.bytesTotal)}` : '';
    const pace = one.bytesPerSecond ? `${bytes(one.bytesPerSecond)}/s` : '';
    const left = one.secondsLeft ? `${duration(one.secondsLeft * 1_000)} left` : '';
    return h('div', {class: 'job', 'data-key': `${one.id}`},
        h('p', {}, title(one, view), `: ${one.reason}`),
        h('progress', {max: 100, value: one.percent, 'aria-label': `${one.percent} %`}),
        h('p', {}, [one.paused ? 'paused' : one.step, `${one.percent} %`, copied, pace, left, one.throttled ? 'rests to keep requests fast' : '', one.note].filter(Boolean).join(', ')),
        h('p', {class: 'ways'},
            one.paused ? act('Resume', 'ops.resume', 'It goes on where it is.') : act('Pause', 'ops.pause', 'It stays where it is, also when another controller acts, until you resume it.'),
            act('Cancel', 'ops.cancel', 'Its unfinished part is taken back. Past the point of no return it ends as done.')));
}

const past = (one, view) => h('details', {class: 'job', 'data-key': `${one.id}`},
    h('summary', {}, h('time', {}, moment(one.endedAt)), h('span', {class: one.step === 'done' ? 'good' : 'warning'}, one.step), ' ', title(one, view)),
    h('div', {class: 'more'}, h('p', {}, one.reason), one.outcome ? h('p', {}, one.outcome) : [],
        h('p', {}, `${one.origin}; took ${duration(one.endedAt - one.startedAt)}`),
        h('p', {class: 'ways'}, h('a', {href: view.address.around('heat', one.endedAt, 3_600, {...UNSELECTED, table: one.work?.table})}, 'did it help?'),
            undoButton(view, one))));

function changes(settings, view) {
    const changed = settings.filter((one) => one.value !== one.default);
    const line = (one) => h('li', {'data-key': one.name}, h('code', {}, one.name), ' ', h('strong', {}, name(one.value)),
        one.value === one.default ? '' : ` (default: ${one.default})`, ` ${one.description} `,
        changeButton(view, 'Change', {verb: 'config.set', given: {name: one.name, value: one.value}, title: one.name, text: `${one.description}: ${one.allowed}, by default ${one.default}.`,
            fields: [{name: 'value', label: 'Value'}]}));
    return [
        h('p', {}, changed.length ? `Not at their default: ${list(changed.map((one) => one.name), 10)}.` : 'All have their defaults.'),
        changed.length ? h('ul', {class: 'plain'}, changed.map(line)) : [],
        h('details', {}, h('summary', {}, `All ${settings.length}`), h('ul', {class: 'plain'}, settings.map(line))),
    ];
}

export default {title: 'Work', uses: () => [], isAlwaysNow: true, every: 2_000, ask, view: show};
