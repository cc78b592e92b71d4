// Calls a custom metrics provider, whose scripts run in a web worker (`provider.js`).

import { request, Failure, root, scope, settings } from './api.js';

const { Provider: name, Proxy: hasProxy, Options: options } = settings.Metrics ?? {};

/** Whether a custom provider is configured. */
export const hasCustomProvider = !!name && name !== 'prometheus';

/** Time limit for a provider call. */
const PROVIDER_TIMEOUT_MS = 10_000;

let worker = null;

/** Performs a request for the worker. It can reach only the metrics proxy, not the rest of the API. */
async function forward({ data: address, ports: [port] }) {
    const { pathname, search } = new URL(address, 'metrics:/');
    try {
        const response = await request(`internal/ui/metrics-proxy${pathname}${search}`);
        const type = response.headers.get('Content-Type') ?? '';
        port.postMessage({ status: response.status, type, text: await response.text() });
    } catch ({ status = 0, message }) {
        port.postMessage({ status, type: 'text/plain', text: message });
    }
}

/** Calls a provider function for a service. Rejects with a `Failure` if the provider fails. */
export const callProvider = (call, service, ...values) =>
    new Promise((done, failed) => {
        if (!worker) {
            worker = new Worker(new URL('provider.js', root));
            worker.onmessage = forward;
        }
        const { port1, port2 } = new MessageChannel();
        const fail = text => (port1.close(), failed(new Failure(0, `Metrics provider ${name}: ${text}`)));
        const timer = setTimeout(fail, PROVIDER_TIMEOUT_MS, 'timed out');
        port1.onmessage = ({ data: { result, failure } }) => {
            clearTimeout(timer);
            if (failure) return fail(failure);
            port1.close();
            done(result);
        };
        const scripts = new URL('assets/compiled-metrics-providers.js', root).href;
        // The namespace argument is empty, since namespaces are an Enterprise feature.
        const message = { name: call, values: [scope.datacenter, '', service, ...values, {}] };
        worker.postMessage({ ...message, settings: { scripts, name, options, hasProxy } }, [port2]);
    });
