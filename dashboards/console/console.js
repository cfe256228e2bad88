// The application: navigation, the session, and polling for the current page.

import {Address} from './address.js';
import {cachedCall, call, clearCache, Failure, session} from './api.js';
import {drawCanvases, h, name, patchChildren} from './dom.js';
import {connectionAlert, hasTimeRange, installShortcuts, menu, topBar} from './frame.js';
import {pageOf} from './routes.js';
import {fromAlert} from './runbook.js';
import {present} from './words.js';

/// When this page was last asked for anew because another controller acts.
const RELOADED = 'rangekeeper-reloaded';
/// After so many milliseconds without an answer the page says that it is old.
const PATIENCE = 8_000;

let address = new Address(fromAlert(location.hash));
let page = pageOf(address);
/// What the page has been told, by the names that it gave its questions.
let data = {};
/// What is chosen on the page and not worth a link.
let own = {};
let me;
/// Where else to go when this one is gone.
let controllers = [];
let clusterName;
let failure;
/** A refresh was skipped while the tab was hidden, and none has finished since. */
let isSuspended = false;
let answeredAt;
/// Rises with every question: answers to an earlier one are dropped.
let round = 0;
let timer;
let isDue = false;
/// The link of the page in the menu.
let shown;

/** @type {View} */
const view = {
    get address() { return address; },
    get own() { return own; },
    get me() { return me; },
    /// May what takes the role `operator`.
    get mayChange() { return ['operator', 'admin'].includes(me?.role); },
    get isStale() { return Boolean(failure) || isSuspended; },
    redraw() {
        if (isDue) return;
        isDue = true;
        requestAnimationFrame(draw);
    },
    reload() {
        clearCache();
        load();
    },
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
        if (answer === undefined) return h('span', {class: 'waiting'}, 'Loading…');
        return answer instanceof Failure ? h('span', {class: 'warning'}, answer.message) : paint(answer);
    },
};

// Polling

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
    isSuspended = false;
    if (!failure) answeredAt = present();
    if (errors.some((error) => error.code === 'unauthenticated')) {
        me = undefined;
        document.querySelector('dialog')?.close();
        session().then((answer) => { me = answer; }, () => {}).finally(view.redraw);
    }
    // Whoever asks a standby for the page is sent to the controller that acts, if that has an admin address.
    if (failure?.acting && Date.now() - Number(sessionStorage.getItem(RELOADED)) > 60_000) {
        sessionStorage.setItem(RELOADED, String(Date.now()));
        return setTimeout(() => location.reload(), 1_000);
    }
    view.redraw();
    // What lies in the past does not change.
    const isOver = page.isHistory && hasTimeRange(page, address) && address.time.until < present() - 60_000;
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
    const requests = page.ask(view);
    const overview = requests.overview ?? cachedCall(60_000, 'overview', {}, 'name');
    overview?.then((answer) => {
        clusterName = answer.name;
        view.redraw();
    }, () => {});
    const answers = Object.entries(requests).map(([part, answer]) => [part, outcome(answer).then((value) => {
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

/// A hidden tab does not poll.
function schedule(milliseconds) {
    clearTimeout(timer);
    if (!milliseconds) return;
    timer = setTimeout(() => {
        if (document.hidden) isSuspended = true; else load();
    }, milliseconds);
}

// Drawing

function draw() {
    isDue = false;
    const others = controllers.filter((one) => one.admin && one.name !== me?.controller);
    patchChildren(document.getElementById('frame'), [
        menu(view), topBar(view, page, clusterName, account()), ...failure ? [connectionAlert(failure, answeredAt, others)] : []]);
    // On a telephone the menu is longer than the screen.
    const link = document.querySelector('nav [aria-current]');
    if (link && link !== shown) link.scrollIntoView({block: 'nearest', inline: 'nearest'});
    shown = link;
    const main = document.getElementById('main');
    main.classList.toggle('old', view.isStale);
    patchChildren(main, [!me ? h('p', {class: 'waiting'}, 'Loading…') : me.role ? h('div', {class: `page ${address.page}`, 'data-key': address.page},
        page.view(data, view)) : login()].flat());
    drawCanvases(main);
    document.title = [page.title, me?.role && clusterName, 'Rangekeeper'].filter(Boolean).join(' - ');
}

// The session

function account() {
    if (me?.user) return [name(me.user), h('button', {class: 'plain', onclick: logOut}, 'Log out')];
    return me?.role && me.hasUsers && h('button', {class: 'plain', onclick: () => { me = {...me, role: null}; view.redraw(); }}, 'Log in');
}

function login() {
    const send = async (event) => {
        event.preventDefault();
        const {user, password} = event.target.elements;
        own.isSending = true;
        view.redraw();
        try {
            me = await session({user: user.value, password: password.value});
            own = {};
            view.reload();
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
    view.reload();
}

// Navigation

function go() {
    const next = new Address(fromAlert(location.hash));
    const isOther = next.page !== address.page || next.get('code') !== address.get('code');
    // No answer stands under another question.
    if (!next.isLike(address, page.chooses)) [data, own] = [{}, {}];
    document.querySelector('dialog')?.close();
    address = next;
    page = pageOf(address);
    if (isOther) {
        own = {};
        scrollTo(0, 0);
    }
    draw();
    view.reload();
}

addEventListener('hashchange', () => {
    if (location.hash === '#main') return history.replaceState(null, '', address.to(address.page)), document.getElementById('main').focus();
    go();
});
addEventListener('resize', view.redraw);
addEventListener('themechange', view.redraw);
document.addEventListener('visibilitychange', () => {
    if (document.hidden || !isSuspended) return;
    draw();
    view.reload();
});
installShortcuts(view);
go();
