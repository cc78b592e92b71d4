// Accessibility audit: checks contrast, nested controls, labels, IDs, headings, landmarks and
// overflow, and returns a list of violations. Accessible names of controls are checked separately,
// on the browser's accessibility tree.
const faults = [];
const visible = [...document.querySelectorAll('body *')].filter(node => node.checkVisibility({ visibilityProperty: true }));
const describe = node => `${node.tagName.toLowerCase()}.${[...node.classList].join('.')} "${node.textContent.trim().slice(0, 40)}"`;

const channels = colour => colour.match(/[\d.]+/g).map(Number);
const luminance = colour => {
    const parts = colour.slice(0, 3).map(value => value / 255).map(value => (value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4));
    return 0.2126 * parts[0] + 0.7152 * parts[1] + 0.0722 * parts[2];
};
const background = node => {
    for (let ancestor = node; ancestor; ancestor = ancestor.parentElement) {
        const colour = channels(getComputedStyle(ancestor).backgroundColor);
        if ((colour[3] ?? 1) === 1) return colour;
    }
    return [255, 255, 255];
};

for (const node of visible) {
    const hasText = [...node.childNodes].some(child => child.nodeType === 3 && child.data.trim());
    const box = node.getBoundingClientRect();
    if (!hasText || box.width < 2 || node.closest('[disabled], .sr-only')) continue;
    const style = getComputedStyle(node);
    const [light, dark] = [luminance(channels(style.color)), luminance(background(node))].sort((a, b) => b - a);
    const ratio = (light + 0.05) / (dark + 0.05);
    const isLarge = parseFloat(style.fontSize) >= 24 || (parseFloat(style.fontSize) >= 18.66 && style.fontWeight >= 700);
    if (ratio < (isLarge ? 3 : 4.5)) faults.push(`contrast ${ratio.toFixed(1)}: ${describe(node)}`);
}

const controls = 'a[href], button, input, select, textarea, summary';
for (const node of document.querySelectorAll(controls)) {
    const outer = node.parentElement.closest('a[href], button, summary, [role=option]');
    if (outer) faults.push(`nested control: ${describe(node)}`);
}
// A link inside running text must not be marked by colour alone.
for (const link of document.querySelectorAll('main :is(p, pre) a[href]')) {
    const content = link.closest('p, pre').textContent.trim();
    if (content !== link.textContent.trim() && !link.matches('.tag, .name') && getComputedStyle(link).textDecorationLine !== 'underline') faults.push(`inline link without underline: ${describe(link)}`);
}
// Voice control needs the label to contain the visible text.
for (const node of document.querySelectorAll(`:is(${controls})[aria-label]`)) {
    const content = node.textContent.trim();
    if (!node.getAttribute('aria-label').toLowerCase().includes(content.toLowerCase())) faults.push(`label does not contain the visible text: ${describe(node)}`);
}
const ids = [...document.querySelectorAll('[id]')].map(node => node.id);
for (const id of new Set(ids.filter((id, at) => ids.indexOf(id) !== at))) faults.push(`duplicate id ${id}`);
for (const node of document.querySelectorAll('[aria-describedby], [aria-controls], [aria-labelledby], label[for]')) {
    const names = ['aria-describedby', 'aria-controls', 'aria-labelledby', 'for'].map(name => node.getAttribute(name)).filter(Boolean);
    for (const id of names.flatMap(text => text.split(' '))) if (!document.getElementById(id)) faults.push(`nothing has the id ${id}: ${describe(node)}`);
}
const headings = [...document.querySelectorAll('main :is(h1, h2, h3, h4)')].map(node => Number(node.tagName[1]));
if (headings.filter(level => level === 1).length !== 1) faults.push('there should be one main heading');
headings.forEach((level, at) => at && level > headings[at - 1] + 1 && faults.push(`a heading of level ${level} below level ${headings[at - 1]}`));
if (!document.documentElement.lang) faults.push('the language is missing');
for (const name of ['header', 'main', 'nav']) if (!document.querySelector(name)) faults.push(`there is no ${name}`);
if (document.documentElement.scrollWidth > innerWidth) {
    const wide = visible.filter(node => node.getBoundingClientRect().right > innerWidth + 1).at(-1);
    faults.push(`the page is ${document.documentElement.scrollWidth} wide in a window of ${innerWidth}: ${wide && describe(wide)}`);
}
return faults;
