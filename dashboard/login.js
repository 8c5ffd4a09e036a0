// The login form. It exchanges a token for a session cookie, which scripts can't read.
import { login } from './api.js';
import { h } from './dom.js';

/** A form that calls `then` after a successful login. */
export function form(then) {
  const error = h('p', { class: 'bad', role: 'alert' });
  const token = h('input', { id: 'token', type: 'password', autocomplete: 'current-password', required: true });
  const submit = async (event) => {
    event.preventDefault();
    try {
      await login(token.value);
      await then();
    } catch (problem) {
      error.textContent = problem.status === 401 ? 'This gateway does not know the token.' : problem.message;
      token.select();
    }
  };
  return h(
    'form',
    { class: 'login', onsubmit: submit },
    h('h1', null, 'Log in'),
    h('label', { for: 'token' }, 'Token'),
    token,
    error,
    h('button', { class: 'primary' }, 'Log in'),
    h('p', { class: 'faint' }, 'The secret of an [[operator.token]] in the gateway’s configuration.'),
  );
}
