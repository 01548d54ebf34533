// Charts of this proxy's acquires in the last minute, drawn by uPlot.

import { byId, number } from './dom.js';

const HEIGHT = 140;
/** The series of a chart differ in more than their colour. */
const DASHES = [[], [5, 3], [2, 3], [8, 3, 2, 3]];
const millis = (micros) => (micros === null ? null : micros / 1_000);

/** The acquires that have ended, whatever their outcome. */
export const ended = (it) => it.acquired + it.contended + it.unavailable + it.overloaded + it.rejected + it.cancelled;

/** The series of each chart: a name, a colour of the style sheet, and the value of a second. */
const CHARTS = {
  rate: [
    ['all', 'first', ended],
    ['acquired', 'good', (it) => it.acquired],
  ],
  wait: [['median', 'first', (it) => millis(it.p50Micros)], ['99 %', 'warn', (it) => millis(it.p99Micros)]],
  errors: [
    ['held by others', 'warn', (it) => it.contended],
    ['no quorum', 'bad', (it) => it.unavailable],
    ['over a limit', 'first', (it) => it.overloaded],
    ['other', 'soft', (it) => it.rejected + it.cancelled],
  ],
};

const plots = new Map();

/** A canvas can't use variables of the style sheet, so this reads the colour for each drawing. */
const colour = (name) => () => getComputedStyle(document.querySelector(`#palette [data-colour=${name}]`)).color;

function create(id, data) {
  const axis = { stroke: colour('soft'), grid: { stroke: colour('line'), width: 1 }, ticks: { show: false } };
  const options = {
    width: byId(id).clientWidth,
    height: HEIGHT,
    cursor: { y: false, drag: { x: false } },
    scales: { x: { time: false }, y: { range: (_, __, most) => [0, Math.max(1.1 * most, 1)] } },
    axes: [{ ...axis, size: 24, values: (_, all) => all.map((second) => `${second} s`) }, { ...axis, size: 48 }],
    series: [{}, ...CHARTS[id].map(([label, stroke], index) => ({
      label,
      stroke: colour(stroke),
      width: 2,
      dash: DASHES[index],
      // Without the pointer on the chart, the legend has the last second.
      value: (plot, value, series, at) => {
        const shown = at === null ? plot.data[series].at(-1) : value;
        return (shown ?? null) === null ? '–' : number(+shown.toFixed(1));
      },
    }))],
  };
  const plot = new globalThis.uPlot(options, data, byId(id));
  new ResizeObserver(() => plot.setSize({ width: byId(id).clientWidth, height: HEIGHT })).observe(byId(id));
  return plot;
}

export function showCharts(seconds) {
  const ago = seconds.map((_, index) => index - seconds.length);
  for (const [id, series] of Object.entries(CHARTS)) {
    const data = [ago, ...series.map(([, , value]) => seconds.map(value))];
    if (!plots.has(id)) plots.set(id, create(id, data));
    plots.get(id).setData(data);
  }
}
