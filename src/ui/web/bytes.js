// Helpers for KV values, which are bytes. A value is shown and edited as text only if that is lossless.

/** Decodes base64 from the API, where an empty value is `null`. */
export const fromBase64 = text => Uint8Array.from(atob(text ?? ''), character => character.charCodeAt(0));

/** Encodes bytes as base64. */
export function toBase64(bytes) {
    let text = '';
    for (let at = 0; at < bytes.length; at += 8192) text += String.fromCharCode(...bytes.subarray(at, at + 8192));
    return btoa(text);
}

const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/**
 * Decodes UTF-8. Returns `null` if the bytes are invalid or contain control characters that a text field would drop.
 */
export function asText(bytes) {
    try {
        const text = decoder.decode(bytes);
        return /[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/.test(text) ? null : text;
    } catch {
        return null;
    }
}

const isJson = text => {
    try {
        return /^\s*[[{]/.test(text) && !!JSON.parse(text);
    } catch {
        return false;
    }
};

/** Guesses the format of a value. */
export function detectFormat(text) {
    if (text === null) return 'binary';
    if (isJson(text)) return 'JSON';
    const lines = text.split('\n').filter(line => line.trim() && !line.startsWith('#'));
    const yaml = lines.filter(line => /^\s*(- |[\w."-]+:(\s|$))/.test(line));
    return lines.length > 1 && yaml.length > lines.length * 0.7 ? 'YAML' : 'text';
}

/** Pretty-prints JSON by changing only whitespace, so that numbers and strings stay exactly as written. */
export function formatJson(json) {
    const tokens = json.match(/"(?:[^"\\]|\\.)*"|[[\]{},:]|[^\s[\]{},:"]+/g) ?? [];
    let depth = 0;
    const line = () => `\n${'  '.repeat(depth)}`;
    return tokens
        .map((token, at) => {
            const isEmpty = /[[{]/.test(tokens[at - 1]) && /^[\]}]$/.test(token);
            if (/^[[{]$/.test(token)) return (depth++, /^[\]}]$/.test(tokens[at + 1]) ? token : token + line());
            if (/^[\]}]$/.test(token)) return (depth--, isEmpty ? token : line() + token);
            return token === ',' ? token + line() : token === ':' ? ': ' : token;
        })
        .join('');
}

/** Formats a hex dump with 16 bytes per row. */
export function hexDump(bytes) {
    const rows = [];
    for (let at = 0; at < bytes.length; at += 16) {
        const row = [...bytes.subarray(at, at + 16)];
        const numbers = row.map(byte => byte.toString(16).padStart(2, '0')).join(' ');
        const characters = row.map(byte => (byte > 32 && byte < 127 ? String.fromCharCode(byte) : '.')).join('');
        rows.push(`${at.toString(16).padStart(6, '0')}  ${numbers.padEnd(47)}  ${characters}`);
    }
    return rows.join('\n');
}

/** Saves `content` as a file download. */
export function download(name, content, type = 'application/octet-stream') {
    const url = URL.createObjectURL(content instanceof Blob ? content : new Blob([content], { type }));
    const anchor = Object.assign(document.createElement('a'), { href: url, download: name });
    anchor.click();
    setTimeout(() => URL.revokeObjectURL(url), 60_000);
}
