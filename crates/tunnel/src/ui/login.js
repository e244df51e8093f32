// Exchanges the link's ticket for the session's key, and opens the web interface.

/** The web interface reads the key from here. Unlike a cookie, it is never sent to another port. */
const SESSION_KEY = 'session';

const ticket = location.hash.slice(1);
history.replaceState(null, '', location.pathname);
const login = await fetch('login', { method: 'POST', body: ticket });
if (login.ok) localStorage.setItem(SESSION_KEY, await login.text());

// A used link still works in the browser that has used it.
const headers = { 'X-Corediscover-Session': localStorage.getItem(SESSION_KEY) ?? '' };
const isLoggedIn = login.ok || (await fetch('v1/status/leader', { headers })).headers.get('X-Corediscover-Access') !== 'none';
if (isLoggedIn) location.replace('ui/');
else document.querySelector('#refused').hidden = false;
