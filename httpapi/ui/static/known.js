// Reads what one view needs beside the store's lists, and says how well that is known.

import { useEffect, useRef, useState } from './preact/htm-preact.js'
import { Refusal, isOutage } from './api.js'
import { isWatched, store } from './store.js'

const newsEveryMS = 1000 // a busy lease is not asked about more often, nor is a failed read retried
const pollEveryMS = 3000
const watchedEveryMS = 10_000 // news calls for the reads in between
const pauseFactor = 5 // a long read, such as a search of all keys, is followed by a pause so many times as long

/**
 * @template T
 * @typedef {import('./store.js').Knowledge & {value?: T}} Answer
 */

/**
 * @template T
 * @typedef {(consistency: Record<string, string>, signal: AbortSignal, earlier?: T) => Promise<T>} Ask
 * It adds consistency to the query of each request, and never returns undefined.
 */

/**
 * readOnce keeps the earlier value during an outage. Only without one does it make a stale read,
 * since a node that has restarted, or lags, may know less than the page.
 * @template T
 * @param {Ask<T>} ask
 * @param {T | undefined} earlier
 * @param {AbortSignal} signal
 * @returns {Promise<Answer<T>>}
 */
async function readOnce(ask, earlier, signal) {
	try {
		return { state: 'known', value: await ask({}, signal, earlier) }
	} catch (e) {
		if (e.status === 403) return { state: 'forbidden' }
		const value = earlier === undefined && isOutage(e) ? await ask({ consistency: 'stale' }, signal).catch(() => undefined) : earlier
		if (value !== undefined) return { state: 'outdated', value }
		return { state: 'loading', problem: e instanceof Refusal ? e.message : 'the node does not answer' }
	}
}

/**
 * useRead reads again and again while the page is visible, and sooner when there is news.
 * It has no timer: app.js draws the page twice a second.
 * @template T
 * @param {{subject: string, allowed: boolean, news?: unknown, everyMS?: number}} options a change of subject drops the value
 * @param {Ask<T>} ask
 * @returns {Answer<T>}
 */
export function useRead({ subject, allowed, news, everyMS = pollEveryMS }, ask) {
	const [, redraw] = useState()
	const ref = useRef()
	if (ref.current?.subject !== subject) ref.current = { subject, answer: { state: 'loading' }, stop: new AbortController(), endedAt: -Infinity, pauseMS: 0 }
	const last = ref.current
	useEffect(() => () => last.stop.abort(), [last])
	useEffect(() => {
		const { outages } = store, began = performance.now()
		const latest = JSON.stringify([outages, news])
		const dueMS = last.news === latest && last.answer.state === 'known' ? last.pauseMS : newsEveryMS
		if (!allowed || last.busy || document.hidden || began - last.endedAt < dueMS) return
		last.busy = true
		readOnce(ask, last.answer.value, last.stop.signal).then(answer => {
			const endedAt = performance.now()
			Object.assign(last, { answer, outages, news: latest, busy: false, endedAt, pauseMS: Math.max(everyMS, pauseFactor * (endedAt - began)) })
			redraw(endedAt)
		})
	})
	if (!store.me) return { state: 'loading' }
	if (!allowed) return { state: 'forbidden' }
	const interrupted = last.outages !== store.outages || store.state === 'lost'
	return last.answer.state === 'known' && interrupted ? { ...last.answer, state: 'outdated' } : last.answer
}

/**
 * useItem is useRead for something about one lease or key. It needs no list: the name may be beyond those that are listed.
 * @template T
 * @param {{name: string, allowed: boolean, news?: unknown}} options
 * @param {Ask<T>} ask
 * @returns {Answer<T>}
 */
export function useItem({ name, allowed, news }, ask) {
	const heard = [store.loads, store.leases.get(name)?.index, store.keys.get(name), store.refusals[0]?.index, news]
	return useRead({ subject: name, allowed, news: heard, everyMS: isWatched(name) ? watchedEveryMS : pollEveryMS }, ask)
}
