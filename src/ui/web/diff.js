// Line-based diff, and preservation of line endings through a text field.

/** Splits text into lines and their endings. The last line has no ending. */
const split = text => {
    const found = text.match(/[^\r\n]*(?:\r\n|\r|\n|$)/g).slice(0, -1);
    if (!found.length || /[\r\n]$/.test(found.at(-1))) found.push('');
    return found.map(line => {
        const content = line.replace(/[\r\n]+$/, '');
        return { content, end: line.slice(content.length) };
    });
};

/** Size limit of the LCS table. Above it, the differing middle part is treated as entirely replaced. */
const MAX_LCS_CELLS = 4e6;

/** Aligns lines as `[before, after]` pairs. One side is missing where a line was added or removed. */
function pairs(before, after) {
    let head = 0;
    while (head < before.length && head < after.length && before[head].content === after[head].content) head++;
    let tail = 0;
    const maxTail = Math.min(before.length, after.length) - head;
    while (tail < maxTail && before.at(-1 - tail).content === after.at(-1 - tail).content) tail++;
    const [a, b] = [before.slice(head, before.length - tail), after.slice(head, after.length - tail)];
    const same = (from, to, length) => Array.from({ length }, (_, at) => [before[from + at], after[to + at]]);
    const middle =
        a.length * b.length > MAX_LCS_CELLS
            ? [...a.map(line => [line]), ...b.map(line => [undefined, line])]
            : common(a, b);
    return [...same(0, 0, head), ...middle, ...same(before.length - tail, after.length - tail, tail)];
}

/** Aligns lines by longest common subsequence (LCS). */
function common(a, b) {
    const width = b.length + 1;
    const lengths = new Uint32Array((a.length + 1) * width);
    for (let i = a.length - 1; i >= 0; i--) {
        for (let j = b.length - 1; j >= 0; j--) {
            const [down, right] = [lengths[(i + 1) * width + j], lengths[i * width + j + 1]];
            lengths[i * width + j] =
                a[i].content === b[j].content ? lengths[(i + 1) * width + j + 1] + 1 : Math.max(down, right);
        }
    }
    const found = [];
    let [i, j] = [0, 0];
    while (i < a.length || j < b.length) {
        if (i < a.length && j < b.length && a[i].content === b[j].content) found.push([a[i++], b[j++]]);
        else if (j >= b.length || (i < a.length && lengths[(i + 1) * width + j] >= lengths[i * width + j + 1]))
            found.push([a[i++]]);
        else found.push([undefined, b[j++]]);
    }
    return found;
}

/** Returns diff rows `['+' | '-' | ' ' | '…', text]` with `around` lines of context. Empty if the texts are equal. */
export function differences(before, after, around = 2) {
    if (before === after) return [];
    const all = pairs(split(before), split(after)).map(([old, now]) => [
        old && now ? ' ' : old ? '-' : '+',
        (old ?? now).content,
    ]);
    const near = all.map((_, at) =>
        all.slice(Math.max(0, at - around), at + around + 1).some(([sign]) => sign !== ' '),
    );
    return all.flatMap((row, at) =>
        near[at] ? [row] : near[at - 1] || (at === 0 && near.length > 1) ? [['…', '']] : [],
    );
}

/**
 * Restores line endings, which a text field normalizes to LF. Unchanged lines get their original ending, and new lines
 * the most common one.
 */
export function restoreLineEndings(original, typed) {
    const before = split(original);
    const ends = before.map(line => line.end).filter(Boolean);
    if (!ends.some(end => end !== '\n')) return typed;
    const usual = ['\r\n', '\n', '\r'].reduce((best, end) => (count(ends, end) > count(ends, best) ? end : best));
    const after = pairs(before, split(typed)).filter(([, now]) => now);
    return after.map(([old, now]) => now.content + (now.end && (old?.end || usual))).join('');
}

const count = (ends, ending) => ends.filter(end => end === ending).length;
