// Requests to the controller: the verbs of kvctl, with the same answers.

import {setClock} from './words.js';

export class Failure extends Error {
    /** @param {{code: string, message: string, acting?: string}} failure */
    constructor({code, message, acting}) {
        super(message);
        this.code = code;
        /// The controller that acts instead.
        this.acting = acting;
    }

    /// No controller that acts has answered: the same question may well be answered later.
    get isUnanswered() { return ['unreachable', 'notLeader'].includes(this.code); }
}

async function post(path, body) {
    let response;
    try {
        response = await fetch(path, {
            method: 'POST', headers: {'Content-Type': 'application/json'}, body: JSON.stringify(body),
        });
    } catch {
        throw new Failure({code: 'unreachable', message: 'the controller does not answer'});
    }
    let answer;
    try {
        answer = await response.json();
    } catch {
        throw new Failure({code: 'unreachable', message: `the controller answers ${response.status}`});
    }
    if (!answer.ok) throw new Failure(answer);
    return answer.result;
}

export async function call(verb, given = {}) {
    // Addresses are typed by hand too, and what is no number would be sent as none.
    const wrong = ['group', 'shard', 'operation'].find((thing) => typeof given[thing] === 'number' && (given[thing] >>> 0 !== given[thing] || !given[thing]));
    if (wrong) throw new Failure({code: 'invalidRequest', message: `${wrong} must be a positive integer`});
    const askedAt = Date.now();
    const result = await post('call', {verb, arguments: given});
    // A delayed session response leaves the clock ahead by its delay. A prompt response corrects that.
    if (verb === 'overview' && Date.now() - askedAt < 1_000) setClock(result.now - askedAt);
    return result;
}

/** @type {Map<string, {response: Promise<any>, expiresAt: number}>} */
const cache = new Map();

/**
 * Like `call`, for panels that refresh less often than their page. At most one request per slot is in flight.
 * Arguments are not compared: they follow from the URL, and navigation clears the cache.
 * @param {number} maxAge How long a successful response is reused, in milliseconds.
 * @param {string} verb
 * @param {object} [given]
 * @param {string} [slot] Distinguishes several uses of one verb on a page.
 */
export function cachedCall(maxAge, verb, given = {}, slot = verb) {
    if (cache.get(slot)?.expiresAt > performance.now()) return cache.get(slot).response;
    const entry = {response: call(verb, given), expiresAt: Infinity};
    entry.response.then(() => { entry.expiresAt = performance.now() + maxAge; }, () => { entry.expiresAt = 0; });
    cache.set(slot, entry);
    return entry.response;
}

export const clearCache = () => cache.clear();

/** The result of a call, or undefined while it is pending or if it failed. */
export const resultOf = (response) => response instanceof Failure ? undefined : response;

/// Says who one is; logs in with `user` and `password`, out with `end`.
export async function session(given = {}) {
    const askedAt = Date.now();
    const answer = await post('session', given);
    // A password takes a while.
    if (!given.password) setClock(answer.now - askedAt);
    return answer;
}

/// For what is dear to find out: asks only when `key` is another one than last time. A refusal is an answer too.
export function askOnce() {
    let kept;
    return (key, ask) => {
        if (kept?.key === key) return kept.answer;
        const mine = kept = {key, answer: ask()};
        mine.answer.catch((error) => {
            if (kept === mine && (error.isUnanswered || error.code === 'unauthenticated')) kept = undefined;
        });
        return mine.answer;
    };
}
