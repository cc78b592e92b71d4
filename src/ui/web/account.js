// Authentication: logging in with a token or an auth method, showing the current token, and logging out.

import { request, get, settings, token } from './api.js';
import { dialog } from './dialog.js';
import { ago, clock, copyable, detailList, icon, toast } from './parts.js';
import { h } from './view.js';

/** The current ACL token object, or `null` if there is none or it has not been loaded yet. */
let currentToken = null;
/** Whether the servers rejected the stored token. */
let isDenied = false;

/** Loads the token object for the stored secret. */
export async function loadToken() {
    [currentToken, isDenied] = [null, false];
    if (!settings.ACLsEnabled || !token.get()) return;
    try {
        currentToken = await get('acl/token/self');
    } catch (error) {
        isDenied = error.isDenied;
    }
}

/** Returns a token's display name. */
const nameOf = ({ Description, AccessorID }) => Description || AccessorID.slice(0, 8);

/** Renders the account button in the header. `changed` is called after every login and logout. */
export function account(changed) {
    if (!settings.ACLsEnabled) return null;
    if (!currentToken) {
        const [sign, text] = isDenied ? ['critical', 'Invalid token'] : ['person', token.get() ? 'Token' : 'Log in'];
        return h('button.account', { onclick: () => logIn(changed), title: text }, icon(sign), h('span', {}, text));
    }
    return h(
        'button.account',
        { onclick: () => showTokenDialog(changed), title: 'Current token' },
        icon('person'),
        h('span', {}, nameOf(currentToken)),
    );
}

const logIn = changed => dialog('prompt', 'Log in', context => form(context, () => (context.close(), changed())));

/** Validates a secret with the servers and stores it. */
async function use(secret, stay) {
    try {
        currentToken = await get('acl/token/self', { secret });
    } catch (error) {
        throw error.isDenied ? new Error('No token has this secret. It may have expired, or been deleted.') : error;
    }
    token.set(secret, stay);
}

/** Exchanges an auth method credential for a token secret. */
async function exchange(AuthMethod, BearerToken) {
    const body = { AuthMethod, BearerToken: BearerToken.trim() };
    const response = await request('acl/login', { method: 'POST', body, secret: '' });
    return (await response.json()).SecretID;
}

/** Renders the login form, in a dialog or in place of a page that was denied. */
export function form({ state, redraw }, done) {
    const submit = async event => {
        event.preventDefault();
        const { secret, method, credential, stay } = Object.fromEntries(new FormData(event.target));
        Object.assign(state, { busy: true, loginError: null });
        redraw();
        try {
            await use(state.byMethod ? await exchange(method, credential) : secret.trim(), stay);
            state.busy = false;
            done();
        } catch (error) {
            Object.assign(state, { busy: false, loginError: error.message });
            redraw();
        }
    };
    const toggleMethod = () => ((state.byMethod = !state.byMethod), (state.loginError = null), redraw());
    const field = (name, label, attributes) =>
        h(
            'div.field',
            { key: name },
            h('label', { for: `login-${name}` }, label),
            h('input', {
                id: `login-${name}`,
                name,
                required: true,
                autocomplete: 'off',
                spellcheck: 'false',
                ...attributes,
            }),
        );
    return h(
        'form.login',
        { onsubmit: submit },
        h('h2', {}, 'Log in'),
        state.byMethod
            ? [
                  field('method', 'Auth method'),
                  field('credential', 'Bearer token, for example a JWT', { type: 'password' }),
              ]
            : [field('secret', 'Token secret ID', { type: 'password', autocomplete: 'current-password' })],
        h('label.choice', {}, h('input', { type: 'checkbox', name: 'stay' }), ' Stay logged in on this device'),
        state.loginError && h('p.notice', { role: 'alert' }, icon('critical'), ' ', state.loginError),
        h(
            'div.buttons',
            {},
            h('button.main', { disabled: state.busy }, 'Log in'),
            h(
                'button.plain',
                { type: 'button', onclick: toggleMethod },
                state.byMethod ? 'Use a token' : 'Use an auth method',
            ),
        ),
    );
}

function showTokenDialog(changed) {
    const logOut = async close => {
        // Destroy tokens issued by a login, since nothing else uses them.
        if (currentToken.AuthMethod) await request('acl/logout', { method: 'POST' }).catch(() => {});
        token.clear();
        currentToken = null;
        close();
        toast('Logged out');
        changed();
    };
    const names = list =>
        (list ?? [])
            .map(({ Name, ServiceName, NodeName, TemplateName }) => Name ?? ServiceName ?? NodeName ?? TemplateName)
            .join(', ');
    return dialog('prompt', 'Your token', ({ close }) => [
        h('h2', {}, nameOf(currentToken)),
        detailList([
            ['Accessor ID', copyable(currentToken.AccessorID)],
            currentToken.Policies && ['Policies', names(currentToken.Policies)],
            currentToken.Roles && ['Roles', names(currentToken.Roles)],
            currentToken.ServiceIdentities && ['Service identities', names(currentToken.ServiceIdentities)],
            currentToken.NodeIdentities && ['Node identities', names(currentToken.NodeIdentities)],
            currentToken.AuthMethod && ['Issued by', currentToken.AuthMethod],
            currentToken.ExpirationTime && ['Valid until', clock(currentToken.ExpirationTime)],
            ['Created', `${ago(currentToken.CreateTime)} ago`],
        ]),
        h(
            'div.buttons',
            {},
            h('button.main', { onclick: () => logOut(close) }, 'Log out'),
            h('button', { onclick: () => (close(), logIn(changed)) }, 'Use another token'),
            h('button', { onclick: () => close() }, 'Close'),
        ),
    ]);
}
