// The page of a finding or an alert: whether something has to be done now, its diagnosis with the answers, and its steps.

import {SUBJECTS} from './address.js';
import {lookOf} from './answers.js';
import {call, Failure} from './api.js';
import {offer} from './change.js';
import {h, table} from './dom.js';
import {brief, kvctl, several} from './words.js';

const CODE = /^(RK\d+|KV[A-Za-z]+)\.md$/;
const KINDS = {now: 'bad', perhaps: 'warn', later: 'warn', no: 'good'};

/// To the page of a finding or an alert, for the names in its `text`.
export const runbook = ({code, text}) => h('a', {href: `#runbook?${new URLSearchParams({code, ...text ? {about: brief(text)} : {}})}`}, code);

/// Alerts of Prometheus put the name of a file behind the address that they are given.
export const fromAlert = (hash) => hash.replace(/^#runbook\/(\w+)\.md$/, '#runbook?code=$1');

/// What a finding names counts for more than a selection that has come along.
const subjectOf = (address) => address.get('about') ? undefined : SUBJECTS.find((word) => address.get(word) !== undefined);

/// This one looks ahead at the loss of each node, which is too dear to be repeated.
const DEAR = 'RK030';
let every;

function ask({address}) {
    every = address.get('code') === DEAR ? 0 : 10_000;
    const subject = subjectOf(address);
    const value = address.get(subject);
    const given = !subject ? {} : {[subject === 'op' ? 'operation' : subject]: ['node', 'table'].includes(subject) ? value : Number(value)};
    const page = call('runbook', {name: address.get('code') ?? '', words: address.get('about'), ...given});
    // That one is refused is an answer too.
    const answer = async ({text, words}) => [text, await lookOf(words)?.ask().catch((error) => {
        if (error instanceof Failure) return error;
        throw error;
    })];
    page.then(({blocks}) => { if (blocks.some((one) => one.step?.state === 'running')) every = 2_000; }, () => {});
    return {page, answers: page.then(async ({blocks}) => new Map(await Promise.all(blocks.filter((one) => one.words).map(answer))))};
}

const show = (data, view) => [view.part(data.page, (page) => {
    const sections = [];
    for (const block of page.blocks) if (block.kind === 'heading' || !sections.length) sections.push([block]); else sections.at(-1).push(block);
    const subject = ['node', 'group', 'shard', 'operation', 'table'].find((kind) => page.names[kind] !== undefined);
    return [
        h('section', {class: `verdict ${KINDS[page.urgency]}`, 'data-key': 'verdict'},
            h('h1', {}, 'Action needed now? ', page.verdict),
            page.first ? h('p', {}, 'See first: ', runbook({code: page.first})) : [],
            h('h2', {}, page.title),
            page.cases.length ? h('ul', {}, page.cases.map((one) => h('li', {}, h('strong', {}, brief(one.text)), one.advice ? `: ${one.advice}` : '')),
                page.omitted ? h('li', {}, `and ${page.omitted} more`) : []) : [],
            progress(page.blocks.filter((block) => block.step))),
        sections.map((blocks) => h('section', {class: 'card'}, blocks.map((block) => part(block, data, view)))),
        h('code', {class: 'line'}, kvctl(['runbook', page.code, ...subject ? [subject === 'operation' ? 'op' : subject, page.names[subject]] : []])),
    ];
})];

/// The button stands below, behind the words that say when to press it.
function progress(steps) {
    const open = steps.find(({step}) => step.state !== 'done');
    if (!steps.length || open?.step.state === 'needless') return [];
    const look = () => {
        const element = document.querySelector('.step.open');
        element.scrollIntoView({block: 'center'});
        element.querySelector('button, a')?.focus();
    };
    return h('p', {class: 'ways'}, h('span', {}, `${steps.filter(({step}) => step.state === 'done').length} of ${several(steps.length, 'step')} done`,
        open ? [open.step.state === 'next' ? '; next: ' : '; under way: ', h('code', {}, open.text)] : []),
    open ? h('button', {type: 'button', class: 'plain', onclick: look}, 'To that step') : []);
}

/// For the question before a step: its title, and what it means where no plan tells.
const QUESTIONS = {
    'replace': ({node, group}) => ({title: group ? `Replace the replica of group ${group} on ${node}` : `Move the replicas of ${node} to a spare`}),
    'drain': ({node}) => ({title: `Move all replicas off ${node}`}),
    'node.remove': ({node}) => ({title: `Remove ${node}`, text: 'It is refused if it comes back.', word: node}),
    'node.maintenance': ({node}) => ({title: `Take ${node} out for maintenance`, text: 'Its leaders go to other nodes. Repair and alerts leave it alone until the time is over.'}),
    'node.maintenance.end': ({node}) => ({title: `End the maintenance of ${node}`}),
    'node.weight': ({node}) => ({title: `Change the weight of ${node}`, text: 'Its share of load and replicas: 10 is the default, with 0 it takes nothing new.'}),
    'config.set': ({name, value}) => ({title: `Set ${name} to ${value}`}),
    'ops.resume': ({operation}) => ({title: `Resume operation ${operation}`, text: 'It goes on where it is.'}),
    'ops.apply': ({operation}) => ({title: `Apply proposal ${operation}`, text: 'What the rule has left open is chosen when it begins, and may differ from this plan.'}),
};

function stepOf({text, step}, page, view) {
    const {address} = view;
    const question = QUESTIONS[step.verb]?.(step.arguments);
    const press = () => {
        // The page stays with these names when the step has ended their finding, and does not go on to the next node's.
        const about = Object.entries(page.names).map(([noun, name]) => `${noun} ${name}`).join(', ');
        if (!address.get('about') && !subjectOf(address)) view.keep({about});
        offer(view, {verb: step.verb, given: step.arguments, ...question});
    };
    const state = {
        done: () => 'done',
        running: () => h('a', {href: address.story({op: step.operation})}, `operation ${step.operation} is at it`),
        next: () => h('button', {type: 'button', onclick: press}, `${question.title} …`),
        needless: () => `not now: ${step.reason}`,
        later: () => 'after the step before it',
    }[step.state];
    return h('div', {class: `step ticked ${step.state} ${['next', 'running'].includes(step.state) ? 'open' : ''}`},
        h('span', {class: 'tick', 'aria-hidden': 'true'}, step.state === 'done' ? '✓' : ''), h('code', {class: 'line'}, text), h('p', {}, state()));
}

function part(block, data, view) {
    if (block.step) return stepOf(block, data.page, view);
    if (block.kind === 'heading') return h('h2', {}, block.text);
    if (block.kind === 'code') return h('pre', {tabindex: 0}, block.text);
    if (block.kind === 'text') return paragraphs(block.text);
    const look = lookOf(block.words);
    const answer = data.answers instanceof Map ? data.answers.get(block.text) : data.answers;
    return h('div', {class: 'step'},
        h('code', {class: 'line'}, block.text),
        block.comment || !look ? h('p', {class: 'legend'}, [block.comment, look ? '' : 'not run here'].filter(Boolean).join('; ')) : [],
        look ? h('div', {class: 'more'}, view.part(answer, look.paint))
            : block.example ? h('details', {}, h('summary', {class: 'legend'}, 'what it printed once, elsewhere'), h('pre', {tabindex: 0}, block.example)) : []);
}

// As much of Markdown as the pages use

const ITEM = /^(-|\d+\.) /;

function paragraphs(text) {
    const runs = [];
    for (const line of text.split('\n')) {
        const last = runs.at(-1);
        const kind = line.startsWith('|') ? 'table' : ITEM.test(line) ? line.startsWith('-') ? 'ul' : 'ol' : undefined;
        if (!kind && last && last.kind !== 'table') last.lines.push(`${last.lines.pop()} ${line.trim()}`);
        else if (kind && kind === last?.kind) last.lines.push(line);
        else runs.push({kind, lines: [line]});
    }
    return runs.map(({kind, lines}) => {
        if (!kind) return h('p', {}, inline(lines[0]));
        if (kind !== 'table') return h(kind, {start: /^\d+/.exec(lines[0])?.[0]}, lines.map((line) => h('li', {}, inline(line.replace(ITEM, '')))));
        const [titles, , ...rows] = lines.map((line) => line.split(/(?<!\\)\|/).slice(1, -1).map((cell) => cell.trim().replaceAll('\\|', '|')));
        return table(titles.map((title, place) => [inline(title), (row) => inline(row[place] ?? '')]), rows, {caption: 'cases'});
    });
}

const inline = (text) => text.split(/(`[^`]+`|\*\*[^*]+\*\*|\[[^\]]+\]\([^)]+\))/).map((piece, place) => {
    if (place % 2 === 0) return piece;
    if (piece.startsWith('`')) return h('code', {}, piece.slice(1, -1));
    if (piece.startsWith('*')) return h('strong', {}, inline(piece.slice(2, -2)));
    const [, words, file] = /^\[([^\]]+)\]\(([^#)]*)/.exec(piece);
    const code = CODE.exec(file)?.[1];
    if (code) return h('a', {href: `#runbook?code=${code}`}, inline(words));
    // The controller has the procedures as text, and none of the other pages.
    return /^[\w-]+\.md$/.test(file) ? h('a', {href: `../runbooks/${file}`, target: '_blank'}, inline(words))
        : [inline(words), file ? ` (${file.replace('../', '')})` : ''];
});

export default {title: 'Runbook', uses: (address) => [subjectOf(address)], isAlwaysNow: true, get every() { return every; }, ask, view: show};
