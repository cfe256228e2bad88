// The frame of all pages: navigation, time span and selection, who one is, and keeping what is shown up to date.

import {Address, SELECTION, SPANS} from './address.js';
import {call, Failure, session} from './api.js';
import cluster from './cluster.js';
import {drawCanvases, h, name, patchChildren} from './dom.js';
import heat from './heat.js';
import now from './now.js';
import runbook, {fromAlert} from './runbook.js';
import story from './story.js';
import whatif from './whatif.js';
import who from './who.js';
import {clock, field, moment, present, timeZone} from './words.js';
import work from './work.js';

/// When this page was last asked for anew because another controller acts.
const RELOADED = 'rangekeeper-reloaded';
const MENU = {now, story, heat, who, cluster, work, whatif};
const PAGES = {__proto__: null, ...MENU, runbook};
/// After so many milliseconds without an answer the page says that it is old.
const PATIENCE = 8_000;

let address = new Address(fromAlert(location.hash));
let page = PAGES[address.page] ?? now;
/// What the page has been told, by the names that it gave its questions.
let data = {};
/// What is chosen on the page and not worth a link.
let own = {};
let me;
/// Where else to go when this one is gone.
let controllers = [];
let failure;
let answeredAt;
/// Rises with every question: answers to an earlier one are dropped.
let round = 0;
let timer;
let isDue = false;
/// The link of the page in the menu.
let shown;

const view = {
    get address() { return address; },
    get own() { return own; },
    get me() { return me; },
    /// May what takes the role `operator`.
    get mayChange() { return ['operator', 'admin'].includes(me?.role); },
    redraw() {
        if (isDue) return;
        isDue = true;
        requestAnimationFrame(draw);
    },
    reload: load,
    /// Puts into the address what the page shows already.
    keep(changes) {
        history.replaceState(null, '', address.to(address.page, changes));
        address = new Address(location.hash);
    },
    say(text, kind = '') {
        const note = h('p', {class: kind}, text);
        document.getElementById('notes').replaceChildren(note);
        setTimeout(() => note.remove(), 10_000);
    },
    /// What `paint` makes of an answer, or why there is none.
    part(answer, paint) {
        if (answer === undefined) return h('span', {class: 'waiting'}, '…');
        return answer instanceof Failure ? h('span', {class: 'warning'}, answer.message) : paint(answer);
    },
};

/// The time on top means nothing to the page, or to what it shows.
const isAlwaysNow = () => page.isAlwaysNow || page.isNow?.(address);

// Asking

async function load() {
    clearTimeout(timer);
    const mine = ++round;
    // One that hangs neither answers nor refuses.
    const watch = setTimeout(() => {
        if (mine !== round) return;
        failure = new Failure({code: 'unreachable', message: 'the controller does not answer'});
        view.redraw();
    }, PATIENCE);
    const {errors, late = []} = await ask(mine).finally(() => clearTimeout(watch));
    if (mine !== round) return;
    // Without a session nothing else is shown that could say why.
    failure = errors.find((error) => error.isUnanswered || !me);
    if (!failure) answeredAt = present();
    if (errors.some((error) => error.code === 'unauthenticated')) {
        me = undefined;
        document.querySelector('dialog')?.close();
        session().then((answer) => { me = answer; }, () => {}).finally(view.redraw);
    }
    // Whoever asks a standby for the page is sent to the controller that acts, if that has an admin address.
    if (failure?.acting && Date.now() - Number(sessionStorage.getItem(RELOADED)) > 60_000) {
        sessionStorage.setItem(RELOADED, Date.now());
        return setTimeout(() => location.reload(), 1_000);
    }
    view.redraw();
    // What lies in the past does not change.
    const isOver = page.isHistory && !isAlwaysNow() && address.time.until < present() - 60_000;
    schedule(failure || !me ? 2_000 : isOver || !me.role ? 0 : page.every);
    const lost = (await Promise.all(late)).find((answer) => answer.isUnanswered);
    if (!lost || mine !== round) return;
    // Where only this one is lost again and again, as behind a proxy that does not wait so long, it is too dear to go on.
    if (!failure && (own.losses = (own.losses ?? 0) + 1) > 2) {
        for (const part of page.patient) data[part] ??= lost;
        own.losses = 0;
    } else {
        failure ??= lost;
        schedule(2_000);
    }
    view.redraw();
}

/// Shows each answer as it comes, and returns the failures among them; `late`: the answers that are not waited for.
async function ask(mine) {
    const outcome = (answer) => answer.catch((error) => {
        if (error instanceof Failure) return error;
        throw error;
    });
    if (!me) {
        const answer = await outcome(session());
        if (answer instanceof Failure) return {errors: [answer]};
        me = answer;
    }
    if (mine !== round || !me.role) return {errors: []};
    if (!controllers.length) call('controller.list').then((answer) => { ({controllers} = answer); }, () => {});
    const isPatient = (part) => page.patient?.includes(part);
    const answers = Object.entries(page.ask(view)).map(([part, answer]) => [part, outcome(answer).then((value) => {
        // What was known stays, beside the reason why it is old.
        if (mine === round && !(value.isUnanswered && (data[part] || isPatient(part)))) {
            data[part] = value;
            view.redraw();
        }
        return value;
    })]);
    // Nothing waits for what may take a minute.
    const values = await Promise.all(answers.filter(([part]) => !isPatient(part)).map(([, answer]) => answer));
    return {errors: values.filter((value) => value instanceof Failure), late: answers.filter(([part]) => isPatient(part)).map(([, answer]) => answer)};
}

/// Nobody looks at a hidden page.
function schedule(milliseconds) {
    clearTimeout(timer);
    if (milliseconds) timer = setTimeout(() => document.hidden ? schedule(milliseconds) : load(), milliseconds);
}

// Drawing

function draw() {
    isDue = false;
    patchChildren(document.getElementById('frame'), frame());
    // On a telephone the menu is longer than the screen.
    const link = document.querySelector('nav [aria-current]');
    if (link && link !== shown) link.scrollIntoView({block: 'nearest', inline: 'nearest'});
    shown = link;
    const main = document.getElementById('main');
    main.classList.toggle('old', Boolean(failure));
    patchChildren(main, [!me ? h('p', {class: 'waiting'}, '…') : me.role ? h('div', {class: `page ${address.page}`, 'data-key': address.page},
        page.view(data, view)) : login()].flat());
    drawCanvases(main);
    document.title = `${page.title} - Rangekeeper`;
}

function frame() {
    const pages = Object.entries(MENU).map(([word, one], place) => h('a', {
        href: address.to(word), 'aria-current': one === page ? 'page' : undefined, title: `${place + 1}`,
    }, one.title));
    const person = me?.user ? [name(me.user), h('button', {class: 'plain', onclick: logOut}, 'Log out')]
        : me?.role && me.hasUsers ? h('button', {class: 'plain', onclick: () => { me = {...me, role: null}; view.redraw(); }}, 'Log in') : [];
    return [
        h('nav', {'aria-label': 'Pages'}, h('strong', {class: 'brand', title: me && `${me.controller}, ${me.version}`}, 'Rangekeeper'), pages, h('span', {class: 'person'}, person)),
        h('div', {class: 'scope'}, me?.role ? [isAlwaysNow() ? [] : times(), selection()] : [],
            failure ? silence() : []),
    ];
}

function silence() {
    const others = controllers.filter((one) => one.admin && one.name !== me?.controller);
    return h('span', {class: 'warning', role: 'alert'}, `${failure.message}; ${answeredAt ? `as of ${clock(answeredAt)}` : 'trying again'}`,
        others.length ? '. Ask another one:' : '',
        others.map((one) => [' ', h('a', {href: `${location.protocol}//${one.admin}/console/${location.hash}`}, name(one.name))]),
        failure.code === 'notLeader' && !failure.acting ? ['. While no controller is active, ', h('code', {}, 'kvctl status --nodes HOST:PORT'), ' asks the nodes.'] : '');
}

function times() {
    const {since, end, isFixed} = address.time;
    const choose = (event) => {
        event.preventDefault();
        // A field has no seconds, nor which of two hours it is when summer time ends.
        const [from, to] = [['from', since], ['to', end]].map(([which, shown]) => {
            const {value} = event.target.elements[which];
            return value === field(shown) ? Math.round(shown) : new Date(value).getTime();
        });
        if (!(from < to)) return view.say('the end has to be behind the beginning', 'warning');
        event.target.closest('details').open = false;
        location.hash = address.to(address.page, {since: from, until: to, span: undefined});
    };
    return h('div', {class: 'times', role: 'group', 'aria-label': 'Time'},
        SPANS.map(([word, text]) => h('a', {
            href: address.to(address.page, {span: word, since: undefined, until: undefined}),
            'aria-current': !isFixed && word === address.span[0] ? 'true' : undefined,
        }, text)),
        h('details', {class: 'menu'},
            h('summary', {'aria-current': isFixed ? 'true' : undefined}, isFixed ? [since, end].map((at) => moment(at, end - since < 300_000)).join(' to ') : 'From ... to'),
            h('form', {onsubmit: choose},
                h('label', {}, 'From', h('input', {type: 'datetime-local', name: 'from', required: true, value: field(since)})),
                h('label', {}, 'To', h('input', {type: 'datetime-local', name: 'to', required: true, value: field(end)})),
                h('button', {}, 'Show'))),
        isFixed ? [] : h('a', {
            href: address.to(address.page, {since: Math.round(since), until: Math.round(end), span: undefined}),
            title: 'stops here, so that a link shows others the same',
        }, 'Hold'),
        h('span', {class: 'clock'}, timeZone(end)));
}

function selection() {
    const used = page.uses(address);
    return SELECTION.filter((kind) => address.get(kind) !== undefined).map((kind) => h('span', {
        class: `chip ${used.includes(kind) ? '' : 'idle'}`,
        title: used.includes(kind) ? undefined : `this page is not about one ${kind}`,
    }, `${kind} `, name(address.get(kind)), h('a', {
        href: address.to(address.page, {[kind]: undefined}), 'aria-label': `without ${kind} ${address.get(kind)}`,
    }, '×')));
}

// Who one is

function login() {
    const send = async (event) => {
        event.preventDefault();
        const {user, password} = event.target.elements;
        own.isSending = true;
        view.redraw();
        try {
            me = await session({user: user.value, password: password.value});
            own = {};
            load();
        } catch (error) {
            own = {reason: error.message};
            password.value = '';
            view.redraw();
        }
    };
    return h('form', {class: 'login card', onsubmit: send, 'data-key': 'login'},
        h('h1', {}, me.controller),
        me.obstacle ? h('p', {class: 'warning'}, me.obstacle) : [
            h('label', {}, 'User', h('input', {name: 'user', autocomplete: 'username', required: true, autofocus: true})),
            h('label', {}, 'Password', h('input', {name: 'password', type: 'password', autocomplete: 'current-password', required: true})),
            h('button', {disabled: own.isSending}, 'Log in'),
        ],
        h('p', {class: 'warning', role: 'alert'}, own.reason));
}

async function logOut() {
    me = await session({end: true});
    [data, own] = [{}, {}];
    load();
}

// Where one goes

function go() {
    const next = new Address(fromAlert(location.hash));
    const isOther = next.page !== address.page || next.get('code') !== address.get('code');
    // No answer stands under another question.
    if (!next.isLike(address, page.chooses)) [data, own] = [{}, {}];
    document.querySelector('dialog')?.close();
    address = next;
    page = PAGES[address.page] ?? now;
    if (isOther) {
        own = {};
        scrollTo(0, 0);
    }
    draw();
    load();
}

addEventListener('hashchange', () => {
    if (location.hash === '#main') return history.replaceState(null, '', address.to(address.page)), document.getElementById('main').focus();
    go();
});
addEventListener('resize', view.redraw);
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', view.redraw);
addEventListener('keydown', (event) => {
    if (event.ctrlKey || event.altKey || event.metaKey || event.target.closest('input, select, textarea, dialog')) return;
    const word = Object.keys(MENU)[Number(event.key) - 1];
    if (word) location.hash = address.to(word);
});
// Menus close like those of programs.
addEventListener('click', (event) => {
    for (const menu of document.querySelectorAll('details.menu[open]')) if (!menu.contains(event.target)) menu.open = false;
});
go();
