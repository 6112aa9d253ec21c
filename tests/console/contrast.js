// Returns the texts of a page that do not stand out from what is behind them, with their contrast.
([least, leastLarge]) => {
  const parts = (text) => {
    const [r, g, b, a = 1] = text.match(/[\d.]+/g).map(Number);
    return [r, g, b, a];
  };
  const over = (top, below) =>
    [0, 1, 2].map((i) => top[i] * top[3] + below[i] * (1 - top[3])).concat(1);
  const light = ([r, g, b]) =>
    [r, g, b]
      .map((v) => v / 255)
      .map((v) => (v <= 0.03928 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4))
      .reduce((sum, v, i) => sum + v * [0.2126, 0.7152, 0.0722][i], 0);
  const behind = (el) => {
    const layers = [];
    for (; el; el = el.parentElement) layers.push(parts(getComputedStyle(el).backgroundColor));
    return layers.reverse().reduce((below, top) => over(top, below), [255, 255, 255, 1]);
  };
  const found = {};
  const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    const el = walker.currentNode.parentElement,
      said = walker.currentNode.textContent.trim();
    if (
      !said ||
      !el.checkVisibility({ visibilityProperty: true }) ||
      el.closest(":disabled, [aria-disabled], [aria-hidden]")
    )
      continue;
    const style = getComputedStyle(el),
      ground = behind(el);
    const ink = light(over(parts(el.closest("svg") ? style.fill : style.color), ground)),
      paper = light(ground);
    const ratio = (Math.max(ink, paper) + 0.05) / (Math.min(ink, paper) + 0.05);
    const size = parseFloat(style.fontSize),
      isLarge = size >= 24 || (size >= 18.66 && style.fontWeight >= 700);
    if (ratio < (isLarge ? leastLarge : least))
      found[`${el.tagName}.${el.className}: ${said.slice(0, 30)}`] = ratio.toFixed(2);
  }
  return found;
};
