// Checks the rendered page and returns a list of problems: text and fields with low contrast, content wider
// than the window, headings that skip a level, and links that leave the page.
(() => {
  const faults = [];
  const context = document.createElement('canvas').getContext('2d', { willReadFrequently: true });

  /** Caches the red, green, blue and alpha values of CSS colours in any notation. */
  const parts = new Map();
  const read = colour => {
    if (!parts.has(colour)) {
      context.clearRect(0, 0, 1, 1);
      context.fillStyle = colour;
      context.fillRect(0, 0, 1, 1);
      parts.set(colour, [...context.getImageData(0, 0, 1, 1).data].map((value, at) => (at === 3 ? value / 255 : value)));
    }
    return parts.get(colour);
  };
  const over = (front, back) => back.map((value, at) => front[at] * front[3] + value * (1 - front[3]));
  const ground = element => {
    const layers = [];
    for (let at = element; at; at = at.parentElement) layers.push(read(getComputedStyle(at).backgroundColor));
    return layers.reduceRight((back, layer) => over(layer, back), [255, 255, 255]);
  };
  const light = colour => {
    const [red, green, blue] = colour.map(value => {
      const share = value / 255;
      return share <= 0.04045 ? share / 12.92 : ((share + 0.055) / 1.055) ** 2.4;
    });
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
  };
  /** The WCAG 2 contrast ratio, from 1 to 21. */
  const contrast = (a, b) => {
    const [high, low] = [light(a), light(b)].sort((one, other) => other - one);
    return (high + 0.05) / (low + 0.05);
  };
  const describe = element => `${element.tagName.toLowerCase()} “${(element.textContent || element.value || '').trim().slice(0, 40)}”`;
  const isSeen = element => element.checkVisibility({ visibilityProperty: true, opacityProperty: true, contentVisibilityAuto: true })
    && !element.closest('.unseen, .skip');

  for (const element of document.querySelectorAll('body, body *')) {
    const hasText = [...element.childNodes].some(node => node.nodeType === Node.TEXT_NODE && node.data.trim());
    if (!isSeen(element)) continue;
    const back = ground(element);
    if (hasText || element.matches('input, textarea, select')) {
      const ratio = contrast(over(read(getComputedStyle(element).color), back), back);
      if (ratio < 4.5) faults.push(`contrast ${ratio.toFixed(1)}: ${describe(element)}`);
    }
    if (element.matches('input:not([type=radio]), textarea, select, button')) {
      const ratio = contrast(over(read(getComputedStyle(element).borderTopColor), ground(element.parentElement)), ground(element.parentElement));
      if (ratio < 3) faults.push(`border ${ratio.toFixed(1)}: ${describe(element)}`);
    }
    if (element.matches('a') && !element.hash.startsWith('#') && !element.hasAttribute('download')) faults.push(`link leaves the page: ${describe(element)}`);
  }
  // Do not use `innerWidth`: on a phone it grows to fit overflowing content.
  const { scrollWidth, clientWidth } = document.documentElement;
  if (scrollWidth > clientWidth) faults.push(`${scrollWidth - clientWidth} px wider than the window`);
  const levels = [...document.querySelectorAll('main h1, main h2, main h3, main h4')].map(heading => Number(heading.tagName[1]));
  if (levels.filter(level => level === 1).length !== 1) faults.push('expected exactly one h1');
  levels.forEach((level, at) => { if (level > (levels[at - 1] ?? 0) + 1) faults.push(`a heading of level ${level} after ${levels[at - 1]}`); });
  const ids = [...document.querySelectorAll('[id]')].map(element => element.id);
  if (new Set(ids).size < ids.length) faults.push(`duplicate id: ${ids}`);
  return faults;
})()
