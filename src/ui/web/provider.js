// Web worker that runs custom metrics provider scripts (`ui_config.metrics_provider_files`), isolated from the page and
// its ACL token.

const providers = {};
let chosen = null;

// Provider scripts are written for a page and expect `window`.
self.window = self;
self.consul = { registerMetricsProvider: (name, provider) => void (providers[name] = provider) };

/** A `fetch` replacement that goes through the page, because the metrics proxy needs the ACL token. */
const proxyFetch = address =>
    new Promise((done, failed) => {
        const { port1, port2 } = new MessageChannel();
        port1.onmessage = ({ data: { status, type, text } }) =>
            status
                ? done(new Response(text || null, { status, headers: { 'Content-Type': type } }))
                : failed(new TypeError(text));
        postMessage(String(address?.url ?? address), [port2]);
    });

function begin({ scripts, name, options, hasProxy }) {
    importScripts(scripts);
    if (!Object.hasOwn(providers, name)) throw new Error(`no script registers the provider ${name}`);
    providers[name].init?.({ providerOptions: options ?? {}, metrics_proxy_enabled: hasProxy, fetch: proxyFetch });
    return providers[name];
}

/** Calls a provider function. The first message also selects and initializes the provider. */
onmessage = async ({ data: { settings, name, values }, ports: [port] }) => {
    try {
        chosen ??= begin(settings);
        port.postMessage({ result: (await chosen[name]?.(...values)) ?? null });
    } catch (error) {
        port.postMessage({ failure: String(error?.message ?? error) });
    }
};
