// One lease: who has it, who waits, and who had it before.

import { html } from './preact/htm-preact.js'
import { Action } from './actions.js'
import { clusterNow, path, read, readLease } from './api.js'
import { useItem } from './known.js'
import { Caveat, Detail, Facts, Gaps, Left, Time, count, elapsed, keyOf, link, plural, refusalID, span, whyRefused } from './parts.js'
import { LastRuns, readJobs } from './runs.js'
import { away, leaseOf, may, mayLookBack, store, whyAway } from './store.js'

const bandTenures = 12 // that the band shows
const shownItems = 100 // holders, and refused writes

// useHistory is the times that somebody held a lease, the newest first, its refused writes, what may be missing,
// and how well all that is known. The viewer needs a permission for the name permitted.
export function useHistory(name = '', permitted = name) {
	const ask = async consistency => (await read('/v1/history/' + path(name), { limit: shownItems, ...consistency })).body
	const { value: h = { holders: [], refusals: [], gaps: [] }, ...knowledge } = useItem({ name, allowed: name !== '' && mayLookBack(permitted) }, ask)
	const tenures = h.holders.map(t => ({ token: t.token, index: t.token, holder: t.holder, since: t.granted, until: t.ended, endedIndex: t.ended_index, how: endings[t.state] })).reverse()
	return { ...knowledge, tenures, refusals: h.refusals, gaps: h.gaps }
}

const endings = { released: 'released', forced: 'released by force', expired: 'expired', restored: 'ended by a restore', unknown: 'ended at an unknown time' }

const forgotten = { held: false, holders: [], queue_length: 0, grace_ms: 0 } // a lease that is not on record

export function Lease({ name }) {
	const asked = useItem({ name, allowed: may('read', name) }, async consistency => leaseOf(await readLease(name, consistency) ?? forgotten))
	// The watch is quicker than the next read, and has the renewals. But only a read has the waiters.
	const watched = store.state === 'live' && store.leases.has(name)
	const lease = watched ? { state: 'known', value: store.leases.get(name) } : asked
	const l = lease.value
	const history = useHistory(name)
	const versions = [...store.keys.values()].filter(k => k.key.startsWith(name + '/once')).map(k => k.version)
	const runs = useItem({ name, allowed: store.me !== null, news: versions }, consistency => readJobs(name, consistency))
	return html`
		<${Detail} view="leases" kind="Lease" name=${name}>
			<${Caveat} of=${lease} what="this lease" />
			${l?.holders.map(h => html`<${Holder} key=${h.token} l=${l} h=${h} watched=${watched} outdated=${lease.state === 'outdated'} since=${history.tenures.find(t => t.token === h.token)?.since} />`)}
			${l && !l.held && (lease.state === 'known' ? html`<${Free} l=${l} />` : html`<p class="free">It had no holder at the last look, but may have one now.</p>`)}
			<${LastRuns} lease=${name} runs=${runs} holders=${l?.holders ?? []} />
			<${Queue} name=${name} lease=${asked} />
			<h2>History</h2>
			<${Caveat} of=${history} what="its history" />
			<${History} ...${history} />
		<//>`
}

function Queue({ name, lease }) {
	const { queue_length: length = 0, waiters = [] } = lease.value ?? {}
	return html`
		<h2>Waiting ${length > 0 && html`<span class="pill">${count(length)}</span>`}</h2>
		<${Caveat} of=${lease} what="its queue" />
		${length === 0 && lease.state === 'known' && html`<p class="muted">Nobody waits.</p>`}
		${length > 0 && html`<ol class="queue">${waiters.map(w => html`<${Waiter} key=${w.ticket} name=${name} w=${w} />`)}</ol>`}
		${length > waiters.length && html`<p class="muted">…and ${count(length - waiters.length)} more.</p>`}`
}

function Free({ l }) {
	const left = l.graceUntil - performance.now()
	if (left <= 0) return html`<p class="free">Nobody holds it.</p>`
	if (!l.blocked) return html`<p class="free">Nobody gets it for another ${span(left)}: its last holder may still be at work.</p>`
	return html`<p class="free">Blocked for another ${span(left)} by a lease from before a restore or recovery. Once its holder has stopped, an admin can end the wait with <code>fencepost unblock</code>.</p>`
}

// whyNot says why somebody can't change a lease; '': they can.
function whyNot(name) {
	if (away()) return whyAway() + ' Open the page of another node to change something.'
	return may('acquire', name) || store.me.admin ? '' : `Only those who may acquire ${name} can do that.`
}

// asArgument quotes a name for a shell. One that would be taken for a flag is left for the user to fill in.
function asArgument(name) {
	if (name.startsWith('-')) return 'LEASE'
	return /^[\w./:-]+$/.test(name) ? name : `'${name.replaceAll("'", "'\\''")}'`
}

/**
 * StorageAdvice says how to stop a released holder's writes to other storage. Its command takes the whole lease, which
 * would shut out the other holders of a shared one. So there is no command for a holder that has only some of the slots.
 * Nor is there one if somebody waits: the waiter gets the lease first, and the command would fail.
 * @param {{name: string, slots: number, take: number, waiters: number}} props
 */
function StorageAdvice({ name, slots, take, waiters }) {
	if (take < slots) return html`<p><strong>A database or other storage may still accept its writes.</strong> To stop them, stop the holder.</p>`
	const rule = html`<strong>A database or other storage refuses it only after it has seen a newer token.</strong>`
	if (waiters > 0) return html`<p>${rule} The next in the queue gets the lease, so that next holder does the fencing. If it doesn't fence the storage, stop the former holder.</p>`
	const allSlots = slots > 1 ? ` --slots ${slots} --take ${slots}` : ''
	return html`
		<p>${rule} To stop those writes now, run this after the release, with the job's own fence flag and database settings:</p>
		<pre>fencepost lock ${asArgument(name)}${allSlots} --fence-login --wait 0s -- true</pre>`
}

function Holder({ l, h, since, watched, outdated }) {
	const why = whyNot(l.name)
	const shared = l.slots > 1
	const whyNoEffect = ({ released, detail }) => (released ? '' : `Nothing was released: ${h.holder} (token ${h.token}) no longer held ${l.name}. Somebody else may hold it now.${detail ? ` Note: ${detail}.` : ''}`)
	return html`
		<div class="holder">
			<div class="who"><bdi><strong>${h.holder}</strong></bdi><${Left} holder=${h} watched=${watched} outdated=${outdated} /></div>
			<${Facts} of=${[
				['Token', h.token], ['Since', since && html`<${Time} at=${since} />`], ['Renewed', h.renewals > 0 && plural(h.renewals, 'time')], ['Slots', shared && `${h.take} of ${l.slots}`],
				...Object.entries(h.metadata),
			].map(([name, value]) => [name, value || null])} />
			<${Action} label="Release" title=${html`Release <bdi>${l.name}</bdi>?`} why=${why}
				what=${'the release of ' + l.name} target=${'/v1/leases/' + path(l.name) + '/release'} body=${{ token: h.token }} whyNoEffect=${whyNoEffect}>
				<p><strong>${h.holder}</strong> loses the lease at once, but may be at work until it notices. The cluster's keys refuse its token ${h.token} from now on.</p>
				<${StorageAdvice} name=${l.name} slots=${l.slots} take=${h.take} waiters=${l.queue_length} />
			<//>
			${why && html`<p class="muted">${why}</p>`}
		</div>`
}

function Waiter({ name, w }) {
	const whyNoEffect = ({ cancelled }) => (cancelled ? '' : `Nothing was cancelled: ${w.holder} no longer waits for ${name}, and may hold the lease now.`)
	return html`
		<li>
			<span>${w.holder}</span>
			<${Action} label="Cancel" title=${html`Stop <bdi>${w.holder}</bdi> from waiting?`} why=${whyNot(name)}
				what=${`the removal of ${w.holder} from the queue of ${name}`} target=${'/v1/leases/' + path(name) + '/cancel'} body=${{ ticket: w.ticket }} whyNoEffect=${whyNoEffect}>
				<p>It is told that <strong>${name}</strong> is held, as if its time were up. Nothing happens if it has got the lease in the meantime.</p>
			<//>
		</li>`
}

function History({ tenures, refusals, gaps, state }) {
	const items = [...tenures, ...refusals].sort((a, b) => b.index - a.index)
	return html`
		<${Band} tenures=${tenures.filter(t => t.since && (!t.how || t.until)).slice(0, bandTenures).reverse()} refusals=${refusals} />
		<ol class="history">
			${items.map(i => (i.kind === 'refused' ? html`
				<li class="refused" key=${refusalID(i)}>
					<p><strong>${wasLate(i, tenures.find(t => t.token === i.token)) ? 'Late write refused' : 'Write refused'}</strong> <${Time} at=${i.time} /></p>
					<p class="muted"><${Late} r=${i} t=${tenures.find(t => t.token === i.token)} /></p>
				</li>` : html`
				<li class=${i.how ? '' : 'now'} key=${i.token}>
					<p><span class="token">${i.token}</span> <strong>${i.holder}</strong></p>
					<p class="muted">${i.since ? html`<${Time} at=${i.since} />` : 'earlier'} – ${i.how ? html`<${Time} at=${i.until} />${i.until && ', '}${i.how}` : 'now'}${i.since && i.until && ' after ' + elapsed(new Date(i.until) - new Date(i.since))}</p>
				</li>`))}
		</ol>
		${items.length === 0 && state === 'known' && html`<p class="muted">Nothing is known of a lease with this name.</p>`}
		<${Gaps} of=${gaps} />`
}

// cameAfter says that a write was refused because the tenure t of its token had ended.
const cameAfter = (r, t) => t?.endedIndex <= r.index && r.reason !== 'wrong_lease'

// wasLate says that a write was refused because its lease had ended. A present holder's can be refused, too.
const wasLate = (r, t) => cameAfter(r, t) || r.reason === 'not_held' || Boolean(r.holder) && ['newer_issued', 'not_on_record'].includes(r.reason)

// Late says who wrote too late, and by how much. If the write was not late, or that is not known any more, it says what the event does.
export function Late({ r, t }) {
	const key = html`<a href=${link('refusals', refusalID(r))}>${keyOf(r)}</a>`
	if (!cameAfter(r, t) || !t.until) return html`${r.holder ?? 'Somebody'} wanted to write ${key} with token ${r.token}: ${whyRefused(r)}`
	return html`${t.holder} wanted to write ${key} with token ${t.token}, ${elapsed(new Date(r.time) - new Date(t.until))} after its lease had ${t.how === 'expired' ? 'expired' : 'been ' + t.how}`
}

// rowsOf gives each stretch of time the first row that is free when it begins: holders of a shared lease overlap.
function rowsOf(stretches) {
	const freeFrom = []
	return stretches.map(({ begin, end }) => {
		const free = freeFrom.findIndex(at => at <= begin)
		const row = free < 0 ? freeFrom.length : free
		freeFrom[row] = end
		return row
	})
}

// Band draws the history to scale: a stretch for each holder, and a mark for each refused write.
// It ends now if the lease is held, and else with the last of those.
function Band({ tenures, refusals }) {
	if (tenures.length < 2) return null
	const stretches = tenures.map(t => ({ begin: Date.parse(t.since), end: t.how ? Date.parse(t.until) : Infinity }))
	const open = tenures.some(t => !t.how)
	const times = [...stretches.flatMap(s => [s.begin, s.end]), ...refusals.map(r => Date.parse(r.time))].filter(Number.isFinite)
	const start = Math.min(...stretches.map(s => s.begin))
	const end = Math.max(...times, open ? clusterNow() : 0)
	if (!(end > start)) return null
	const at = t => 100 * (Math.min(t, end) - start) / (end - start)
	const rows = rowsOf(stretches)
	const rowHeight = 100 / (Math.max(...rows) + 1)
	const place = i => ({ left: at(stretches[i].begin) + '%', width: at(stretches[i].end) - at(stretches[i].begin) + '%', top: rows[i] * rowHeight + '%', height: rowHeight + '%' })
	return html`
		<div class="band" aria-hidden="true">
			${tenures.map((t, i) => html`<span key=${t.token} class=${t.how ? 'tenure' : 'tenure now'} style=${place(i)} title=${`${t.holder}, token ${t.token}`}>${rowHeight >= 50 && html`<span>${t.token}</span>`}</span>`)}
			${refusals.filter(r => Date.parse(r.time) >= start).map(r => html`<span key=${refusalID(r)} class="mark" style=${{ left: at(Date.parse(r.time)) + '%' }}></span>`)}
		</div>
		<p class="axis muted" aria-hidden="true"><${Time} at=${new Date(start).toISOString()} /><span>${open ? 'now' : html`<${Time} at=${new Date(end).toISOString()} />`}</span></p>`
}
