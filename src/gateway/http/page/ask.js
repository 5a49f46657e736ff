// Asks the gateway from which this page came.

/** A gateway that does not answer for so long counts as silent. */
const PATIENCE_MS = 8000;
/** A small gateway takes longer to read days of history. */
const HISTORY_PATIENCE_MS = 60e3;
/** A busy gateway is asked again for so long. It disconnects stalled clients after 30 s. */
const BUSY_MAX_MS = 45e3;

/** The gateway has answered, and tells nothing. */
export class Refused extends Error {
  constructor(status, { message, hint } = {}) {
    super(message ?? `the gateway answers ${status}`);
    this.status = status;
    this.hint = hint;
  }
}

/** @type {(path: string, patience?: number, body?: object) => Promise<any>} */
export async function ask(path, patience = /^v1\/((fuse\/)?history|alarms\/try)/.test(path) ? HISTORY_PATIENCE_MS : PATIENCE_MS, body) {
  const post = body && { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
  const deadline = performance.now() + BUSY_MAX_MS;
  for (;;) {
    const answer = await fetch(path, { cache: 'no-store', signal: AbortSignal.timeout(patience), ...post });
    if (answer.ok) return answer.json();

    const waitMs = answer.status === 503 ? Number(answer.headers.get('retry-after')) * 1000 : 0;
    if (!(waitMs > 0) || performance.now() + waitMs > deadline) throw await refusal(answer);
    await new Promise(resolve => setTimeout(resolve, waitMs));
  }
}

/** What an answer says that is an error. */
export async function refusal(answer) {
  const { error } = await answer.json().catch(() => ({}));
  return new Refused(answer.status, error);
}

/** What all screens need, as of now or of another time. `alarms` is `cached`, or `current` to ask every site for them. */
export async function askOverview({ at, span }, alarms) {
  return ask(`v1/overview?${new URLSearchParams({ span, access: false, alarms, ...(at && { at: new Date(at).toISOString() }) })}`, at ? HISTORY_PATIENCE_MS : PATIENCE_MS);
}

/** The latest reading of each sensor, now or at another time, and the regions or gateways that could not be asked. */
export async function askReadings({ at }) {
  const { readings, forwarded = [] } = await (at == null ? ask('v1/readings') : ask(`v1/overview/readings?at=${new Date(at).toISOString()}`, HISTORY_PATIENCE_MS));
  return { readings, silent: forwarded.filter(({ error }) => error).map(({ region }) => region) };
}

/** The rooms with a `region`, `group` and `quantity`, or with the words in `find`: also those that an overview omits. */
export const askRoomsWith = (filter, { at, span }) =>
  ask(`v1/overview?${new URLSearchParams({ ...filter, span, ...(at && { at: new Date(at).toISOString() }) })}`, at ? HISTORY_PATIENCE_MS : PATIENCE_MS).then(({ rooms }) => rooms);

/** Whether there are readings from more than an hour ago. The lines of an overview may not be computed yet. */
export async function hasOlderReadings({ rooms, answered_by: gateway }) {
  if (rooms.some(({ past }) => past?.values.slice(0, -Math.ceil(3600e3 / past.step_ms) - 1).some(value => value != null))) return true;
  return ask(`v1/history?${new URLSearchParams({ pattern: `${gateway}:**`, since: '24h', until: '1h', limit: 1 })}`, PATIENCE_MS).then(({ rows }) => rows.length > 0, () => true);
}
