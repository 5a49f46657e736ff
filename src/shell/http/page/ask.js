// Asks the gateway from which this page came.

/** A gateway that does not answer for so long counts as silent. */
const PATIENCE_MS = 8000;

/** The gateway has answered, and tells nothing. */
export class Refused extends Error {
  constructor(status, { message, hint } = {}) {
    super(message ?? `the gateway answers ${status}`);
    this.status = status;
    this.hint = hint;
  }
}

export async function ask(path) {
  const answer = await fetch(path, { cache: 'no-store', signal: AbortSignal.timeout(PATIENCE_MS) });
  if (answer.ok) return answer.json();
  throw await refusal(answer);
}

/** What an answer says that is an error. */
export async function refusal(answer) {
  const { error } = await answer.json().catch(() => ({}));
  return new Refused(answer.status, error);
}

/** What all screens need, as of now or of another time. */
export function askOverview({ at, span }) {
  return ask(`v1/overview?${new URLSearchParams({ span, ...(at && { at: new Date(at).toISOString() }) })}`);
}
