// A request that changes something, with its retries.

import { Refusal, post } from './api.js'

const mostAttempts = 5
const backoffMS = 500 // times the number of attempts so far
const settling = [404, 409, 412, 422] // a node's refusal with such a status also holds for earlier attempts

const newKey = () => [...crypto.getRandomValues(new Uint32Array(4))].map(n => n.toString(36)).join('-')

// A Change is applied at most once: while its outcome is unknown, all attempts have the same idempotency key.
export class Change {
	pending = false // run has not ended
	stopped = false
	mayBeApplied = false // an attempt is under way, or its outcome is unknown
	problem = '' // why the last attempt has failed
	#key = ''
	#request = new AbortController() // ends the attempt that is under way

	/**
	 * @param {string} target the path of a POST
	 * @param {object} body
	 */
	constructor(target, body) {
		this.target = target
		this.body = body
	}

	/**
	 * run retries during an outage, and returns the node's answer. It returns null if it has failed, or was stopped.
	 * @returns {Promise<object | null>}
	 */
	async run() {
		if (!this.mayBeApplied) this.#key = newKey()
		this.pending = true
		this.problem = ''
		let answer = null
		for (let attempt = 1; !this.stopped; attempt++) {
			try {
				answer = await this.#attempt()
				break
			} catch (e) {
				this.problem = e instanceof Refusal ? e.message : 'the node does not answer'
				if (attempt === mostAttempts || e.status < 500) break
				await new Promise(again => setTimeout(again, backoffMS * attempt))
			}
		}
		this.pending = false
		return answer
	}

	// stop ends the retries for good. It also aborts the request, since a node may hold that until there is a leader.
	stop() {
		this.stopped = true
		this.#request.abort()
	}

	// attempt sends the request once, and keeps mayBeApplied up to date.
	async #attempt() {
		const earlierMayBeApplied = this.mayBeApplied
		this.mayBeApplied = true
		this.#request = new AbortController()
		try {
			const answer = await post(this.target, this.body, this.#key, this.#request)
			this.mayBeApplied = false
			return answer
		} catch (e) {
			const nodeStatus = e instanceof Refusal && e.code ? e.status : 0 // 0: no node has answered; a proxy may have
			if (settling.includes(nodeStatus)) this.mayBeApplied = false
			else if (e.status < 500 || nodeStatus === 503) this.mayBeApplied = earlierMayBeApplied
			throw e
		}
	}
}
