// Judges the record of a once-per job. The program has the same function in lastruns/judge.go,
// and both must pass testdata/jobs/records.json.

const rfc3339 = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/
const zeroTime = Date.parse('0001-01-01T00:00:00Z') // which Go takes for no time
// These have the same number on all systems.
const signals = { 1: 'HUP', 2: 'INT', 3: 'QUIT', 4: 'ILL', 6: 'ABRT', 8: 'FPE', 9: 'KILL', 11: 'SEGV', 13: 'PIPE', 14: 'ALRM', 15: 'TERM' }

const isText = v => typeof v === 'string'
// isOnCalendar refuses 30 February and 24:00, which a browser takes for a later day.
const isOnCalendar = v => new Date(v.slice(0, 19) + 'Z').getUTCDate() === Number(v.slice(8, 10))
const isTime = v => isText(v) && rfc3339.test(v) && !Number.isNaN(Date.parse(v)) && isOnCalendar(v)
const isToken = v => Number.isInteger(v) && v >= 0 && v < 2 ** 64

const runFields = { period: isTime, value: isText, started: isTime, holder: isText, token: isToken, state: isText }
const detailFields = { began: isTime, ended: isTime, exit_code: Number.isInteger, signal: Number.isInteger, not_started: isText }

/**
 * @typedef {object} Verdict
 * @property {string} state failed, running or failed, running, started or succeeded
 * @property {string} result how the last run has ended, or '' if the record doesn't say
 * @property {object} last the last run
 * @property {object} details of the last run
 * @property {string} [success] the start of the last run that has succeeded
 * @property {string} [counted] the same, or of a later run that was made at most once
 * @property {string} [lateAt] from when the job is late, if that run says so
 * @property {boolean} damaged the clients refuse the record, so the job can't run
 */

/**
 * pick returns those of the fields that are set, or null if one has the wrong type.
 * @param {object} from
 * @param {Record<string, (value: unknown) => boolean>} fields
 */
function pick(from, fields) {
	const set = Object.keys(fields).filter(name => (from?.[name] ?? null) !== null)
	if (!set.every(name => fields[name](from[name]))) return null
	const isZero = name => fields[name] === isTime && Date.parse(from[name]) === zeroTime
	return Object.fromEntries(set.filter(name => !isZero(name)).map(name => [name, from[name]]))
}

/**
 * decode returns null if a value is not JSON. Like the program, it refuses a byte order mark, and spoils a token
 * that is spelled as 7.0 or 7e0. Old browsers don't give the spelling.
 * @param {BufferSource} value
 */
function decode(value) {
	const checkSpelling = (name, v, { source = '' } = {}) => (name === 'token' && typeof v === 'number' && /\D/.test(source) ? NaN : v)
	try {
		return JSON.parse(new TextDecoder('utf-8', { ignoreBOM: true }).decode(value), checkSpelling)
	} catch {
		return null
	}
}

/**
 * judge returns null if a value is no record of runs.
 * @param {BufferSource} value
 * @param {{token: number}[] | null} holders of the job's lease; null if they are unknown
 * @returns {Verdict | null}
 */
export function judge(value, holders) {
	const record = decode(value)
	if (!Array.isArray(record?.runs) || record.runs.length === 0) return null
	const runs = record.runs.map(run => pick(run, runFields))
	if (!runs.every(run => run?.started && ['done', 'started', 'trying'].includes(run.state))) return null
	const verdict = {
		last: { holder: '', token: 0, ...runs.at(-1) },
		details: pick(record.runs.at(-1), detailFields) ?? {}, // the clients ignore malformed ones, too
		success: runs.findLast(run => run.state === 'done')?.started,
		counted: runs.findLast(run => run.state !== 'trying')?.started,
		lateAt: pick(record.runs.findLast(run => run.state !== 'trying'), { late_at: isTime })?.late_at,
		damaged: !isText(record.forgotten ?? '') || runs.some(run => !run.period === !run.value),
	}
	verdict.state = stateOf(verdict, holders)
	verdict.result = resultOf(verdict, holders)
	return verdict
}

/**
 * mayBeRunning says whether the state depends on the lease.
 * @param {Verdict} verdict
 */
export const mayBeRunning = ({ damaged, last, details }) => !damaged && last.state !== 'done' && !details.ended && !details.not_started

function stateOf(verdict, holders) {
	const { last } = verdict
	if (verdict.damaged) return 'failed'
	if (last.state === 'done') return 'succeeded'
	if (mayBeRunning(verdict) && holders?.some(h => h.token === last.token)) return 'running'
	if (last.state === 'started') return 'started'
	return mayBeRunning(verdict) && !holders ? 'running or failed' : 'failed'
}

function resultOf(verdict, holders) {
	const { details, state } = verdict
	if (verdict.damaged) return 'damaged record'
	if (details.not_started) return "can't start: " + details.not_started
	if (details.signal) return 'killed by signal ' + details.signal + (signals[details.signal] ? ` (SIG${signals[details.signal]})` : '')
	if (details.exit_code === 0 && state === 'failed') return 'interrupted (exit code 0)'
	if ('exit_code' in details) return 'exit code ' + details.exit_code
	return details.began && mayBeRunning(verdict) && holders && state !== 'running' ? 'no end recorded' : ''
}

/**
 * durationMS returns how long the last run's command has taken, or has been running; null if that is unknown.
 * @param {Verdict} verdict
 * @param {number} now
 */
export function durationMS({ state, details }, now) {
	const ms = (state === 'running' ? now : Date.parse(details.ended)) - Date.parse(details.began)
	return Number.isNaN(ms) ? null : Math.max(0, ms)
}

/**
 * lateMS returns for how long the job has been late; null if it is not.
 * @param {Verdict} verdict
 * @param {number} now
 */
export function lateMS({ lateAt }, now) {
	const ms = now - Date.parse(lateAt)
	return ms >= 0 ? ms : null
}
