// Opens a link that `sensorctl web --share` has printed.

import { ask, refusal } from './ask.js';

/** Begins a session with the secret behind `#`, and goes on to the page. */
export async function login() {
  const secret = location.hash.slice(1);
  history.replaceState(null, '', location.pathname);
  const headers = { 'Content-Type': 'application/json' };
  const answer = await fetch('v1/sessions', { method: 'POST', headers, body: JSON.stringify({ secret }) });
  if (!answer.ok && !(await isIn())) throw await refusal(answer);
  location.replace('./');
}

/** Whoever opens the same link again may have a session already. */
const isIn = () => ask('v1/node').then(() => true, () => false);
