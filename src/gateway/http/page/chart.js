// Charts over time, drawn by uPlot. They show the values under the pointer, zoom by dragging, and mark time spans.

import { make, show } from './dom.js';
import { limits, runs } from './line.js';
import { link } from './place.js';
import { LEAST_SIGMAS } from './spark.js';
import { clock, date, length, number, unit } from './words.js';

const DRAG_MIN_PX = 12;
const ZOOM_MIN_MS = 10e3;
/** A shorter annotation is drawn this wide. */
const MARK_MIN_PX = 3;
const FONT = '12px system-ui, sans-serif';
/** The times come before the lines. */
const FIRST_LINE = 1;
const ANNOTATIONS = { alarm: 'alarm', rejected: 'sensor rejected', outage: 'outage' };

const colour = name => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();

/** An empty period is no evidence that nothing was measured, if a gateway could not be asked. */
export const emptyChart = isPartial =>
  make('p', { class: 'chart soft' }, isPartial ? 'The readings of this period are not known: a gateway that keeps them is unreachable.' : 'There are no readings in this period.');

/**
 * `past` is `{from, to, step, values, min, max, sensors: [{name, values, colour, sigma, isWrong}]}`. `options` are `unit`, `sigma`,
 * `bounds` (the limits of alarms), `annotations`, `isSmall`, `isPartial`, and `zoomTo`: the screen that a drag opens.
 */
export function chart(past, options) {
  const { sigma, bounds = [], annotations = [], isSmall } = options;
  const hasEstimate = past.values.length > 0;
  const sensors = past.sensors.map(sensor => ({ colour: sensor.isWrong ? 'warn' : 'faint', width: hasEstimate && !sensor.isWrong ? 1 : 1.5, sigma, ...sensor }));
  const lines = hasEstimate ? [...sensors, { name: 'estimate', colour: 'link', width: 2, sigma, values: past.values }] : sensors;
  const range = limits([...past.min, ...past.max, ...lines.flatMap(line => line.values)], LEAST_SIGMAS * (sigma || 0));
  if (!range) return emptyChart(options.isPartial);
  const marks = annotations.filter(({ from, to }) => to >= past.from && from <= past.to);
  const element = make('time-chart', { role: 'group', tabindex: 0, 'aria-label': `Chart from ${clock(past.from)} to ${clock(past.to)}. The arrow keys show its values.` });
  element.spec = { ...options, past, lines, marks, bounds, range: withBounds(range, bounds) };
  const key = (kind, name) => make('span', {}, make('i', { class: `swatch ${kind}` }), name);
  return make('div', { class: 'chart' }, element, !isSmall && make('p', { class: 'legend' },
    hasEstimate && [key('link', 'estimate'), key('faint', 'sensors'), sensors.filter(line => line.isWrong).map(line => key('warn', line.name))],
    Object.entries(ANNOTATIONS).filter(([kind]) => marks.some(mark => mark.kind === kind)).map(([kind, name]) => key(kind, name)),
    past.min.some(value => value != null) && key('range', 'lowest to highest reading'),
    make('span', {}, `Each point stands for ${length(past.step)}. Drag to zoom.`)));
}

/** A limit that is near is part of the picture. */
function withBounds([low, high], bounds) {
  const reach = (high - low) * 0.8;
  const near = bounds.filter(limit => limit > low - reach && limit < high + reach);
  const [from, to] = [Math.min(low, ...near), Math.max(high, ...near)];
  const margin = (to - from) * 0.05;
  return [from - margin, to + margin];
}

/** uPlot joins a line across `undefined`, and interrupts it at `null`. */
function columns({ past, lines }) {
  const times = lines[0].values.map((_, index) => Math.min(past.from + (index + 0.5) * past.step, past.to));
  return [times, ...lines.map(({ values }) => {
    const column = times.map(() => null);
    for (const run of runs(values, past.step)) for (let index = run[0]; index <= run.at(-1); index += 1) column[index] = values[index] ?? undefined;
    return column;
  })];
}

const isolatedPoints = step => (plot, series) => runs(plot.data[series], step).filter(run => run.length === 1).flat();
const withSeconds = time => new Date(time).toLocaleTimeString([], { hourCycle: 'h23' });
const timeLabel = (time, step) => (step < 60e3 ? withSeconds(time) : time === new Date(time).setHours(0, 0, 0, 0) ? date(time) : clock(time));

class TimeChart extends HTMLElement {
  async connectedCallback() {
    const library = await import('./uplot.js').catch(() => show(this, 'The chart could not be loaded. Reload the page.'));
    this.Plot = library?.default;
    this.onkeydown = event => this.moveByKey(event);
    this.onblur = () => this.plot?.setCursor({ left: -10, top: -10 });
    this.update(this.spec);
  }

  disconnectedCallback() {
    this.plot?.destroy();
  }

  update(spec) {
    this.spec = spec;
    if (!this.Plot || !this.isConnected) return;
    const layout = JSON.stringify([this.clientWidth, this.clientHeight, colour('bg'), location.hash, spec.lines.map(line => line.colour)]);
    const content = JSON.stringify(spec);
    if (layout !== this.layout) this.create();
    else if (content !== this.drawn) this.plot.setData(columns(spec));
    this.layout = layout;
    this.drawn = content;
  }

  create() {
    const axis = { stroke: colour('soft'), font: FONT, ticks: { show: false }, grid: { stroke: colour('line'), width: 1 } };
    this.plot?.destroy();
    this.tooltip = make('div', { class: 'tooltip', role: 'status' });
    this.plot = new this.Plot({
      width: this.clientWidth, height: this.clientHeight, ms: 1, padding: [8, 20, 0, 0], legend: { show: false },
      scales: { x: { range: () => [this.spec.past.from, this.spec.past.to] }, y: { range: () => this.spec.range } },
      axes: [
        { ...axis, size: 26, space: 75, values: (plot, times, index, space, step) => times.map(time => timeLabel(time, step)) },
        { ...axis, space: 26, size: (plot, labels) => 12 + 7.5 * Math.max(3, ...(labels ?? []).map(label => label.length)),
          values: (plot, values) => values.map(value => String(Number(value.toPrecision(12)))) },
      ],
      series: [{}, ...this.spec.lines.map(line =>
        ({ stroke: colour(line.colour), width: line.width, points: { show: false, size: 5, fill: colour(line.colour), filter: isolatedPoints(this.spec.past.step) } }))],
      cursor: { y: false, drag: { setScale: false, dist: DRAG_MIN_PX }, hover: { skip: [undefined] } },
      hooks: { drawClear: [plot => this.drawMarks(plot), plot => this.drawRanges(plot)], draw: [plot => this.drawBounds(plot)], setCursor: [plot => this.showValues(plot)], setSelect: [() => this.zoom()] },
    }, columns(this.spec), this);
    this.plot.over.append(this.tooltip);
    this.plot.over.ondblclick = () => (location.hash = link({ from: null, to: null }));
    this.listenToTouch(this.plot);
  }

  /** A finger shows values as it moves. A button then zooms to the span that it has covered. */
  listenToTouch(plot) {
    const button = make('button', { class: 'zoom', hidden: true }, 'Zoom in');
    button.addEventListener('click', () => this.zoom());
    plot.root.append(button);
    let start = 0;
    const follow = ({ type, pointerType, clientX }) => {
      if (pointerType !== 'touch') return;
      const box = plot.over.getBoundingClientRect();
      const left = Math.max(0, Math.min(box.width, clientX - box.left));
      if (type === 'pointerdown') start = left;
      const width = Math.abs(left - start);
      button.hidden = width < DRAG_MIN_PX;
      plot.setCursor({ left, top: 10 });
      plot.setSelect({ left: Math.min(start, left), width, top: 0, height: box.height }, false);
    };
    plot.over.onpointerdown = follow;
    plot.over.onpointermove = follow;
  }

  moveByKey({ key }) {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (!step || !this.plot) return;
    const [times] = this.plot.data;
    const index = Math.max(0, Math.min(times.length - 1, (this.plot.cursor.idx ?? times.length) + step));
    this.plot.setCursor({ left: this.plot.valToPos(times[index], 'x'), top: 10 });
  }

  zoom() {
    const { left, width } = this.plot.select;
    if (width < DRAG_MIN_PX) return;
    const [from, to] = [left, left + width].map(x => Math.round(this.plot.posToVal(x, 'x')));
    location.hash = link({ ...this.spec.zoomTo, from: Math.min(from, to - ZOOM_MIN_MS), to });
  }

  /** The left and right edge of an annotation, in CSS pixels. */
  extent(plot, { from, to }) {
    const [left, right] = [Math.max(from, this.spec.past.from), Math.min(to, this.spec.past.to)].map(time => plot.valToPos(time, 'x'));
    return [Math.min(left, right - MARK_MIN_PX), right];
  }

  /** Outages and alarms shade the whole height, and rejections are a bar along the bottom. */
  drawMarks(plot) {
    const { ctx, bbox } = plot;
    ctx.save();
    for (const [kind, height] of [['outage', bbox.height], ['alarm', bbox.height], ['rejected', 7 * devicePixelRatio]]) {
      ctx.fillStyle = colour(kind);
      ctx.beginPath();
      for (const mark of this.spec.marks.filter(mark => mark.kind === kind)) {
        const [left, right] = this.extent(plot, mark).map(x => Math.round(x * devicePixelRatio));
        ctx.rect(bbox.left + left, bbox.top + bbox.height - height, right - left, height);
      }
      ctx.fill();
    }
    ctx.restore();
  }

  /** A bar for each step, so that a single extreme is as wide as its step. */
  drawRanges(plot) {
    const { from, to, step, min, max } = this.spec.past;
    const { ctx } = plot;
    ctx.save();
    ctx.fillStyle = colour('range');
    ctx.beginPath();
    min.forEach((low, index) => {
      if (low == null) return;
      const [left, right] = [index, index + 1].map(edge => plot.valToPos(Math.min(to, from + edge * step), 'x', true));
      const [top, bottom] = [max[index], low].map(value => plot.valToPos(value, 'y', true));
      ctx.rect(Math.floor(left), top, Math.ceil(right) - Math.floor(left), bottom - top);
    });
    ctx.fill();
    ctx.restore();
  }

  drawBounds(plot) {
    const { ctx, bbox } = plot;
    const { bounds, range: [low, high] } = this.spec;
    ctx.save();
    ctx.translate(bbox.left, bbox.top);
    ctx.scale(devicePixelRatio, devicePixelRatio);
    Object.assign(ctx, { strokeStyle: colour('bad'), fillStyle: colour('bad'), lineWidth: 1, font: FONT, textAlign: 'left', textBaseline: 'bottom' });
    ctx.setLineDash([3, 4]);
    for (const limit of bounds.filter(limit => limit >= low && limit <= high)) {
      const y = plot.valToPos(limit, 'y');
      ctx.stroke(new Path2D(`M0 ${y}h${bbox.width / devicePixelRatio}`));
      ctx.fillText(`limit ${number(limit)}`, 4, y - 1);
    }
    ctx.restore();
  }

  showValues(plot) {
    const { left, idx, idxs } = plot.cursor;
    if (idx == null || left < 0) return show(this.tooltip);
    const { past, lines, marks } = this.spec;
    const time = past.from + idx * past.step;
    const rows = lines.map((line, index) => make('div', {}, make('span', {}, make('i', { class: `swatch ${line.colour}` }), line.name),
      make('b', {}, number(line.values[idxs[FIRST_LINE + index]], line.sigma), unit(this.spec))));
    const here = marks.filter(mark => this.extent(plot, mark)[0] <= left + 2 && left - 2 <= this.extent(plot, mark)[1]);
    show(this.tooltip, make('time', {}, `${date(time)} ${past.step < 60e3 ? withSeconds(time) : clock(time)}`), past.values.length ? rows.reverse() : rows,
      past.min[idx] != null && make('div', {}, make('span', {}, make('i', { class: 'swatch range' }), 'readings'),
        make('b', {}, `${number(past.min[idx])} to ${number(past.max[idx])}`, unit(this.spec))),
      [...new Map(here.map(mark => [mark.label, mark.kind]))].slice(0, 4).map(([label, kind]) => make('p', { class: kind === 'alarm' ? 'bad' : 'warn' }, label)));
    const width = this.tooltip.offsetWidth;
    const room = plot.over.clientWidth;
    this.tooltip.style.left = `${Math.max(-30, Math.min(room - width + 20, left > room / 2 ? left - width - 12 : left + 12))}px`;
  }
}

customElements.define('time-chart', TimeChart);

/** The coarse line that comes with a room in the overview. */
export function sketch({ past, old }) {
  const from = Date.parse(past.from);
  // The point of the last reading is computed only when its step is over.
  const last = old && Math.floor((Date.parse(old.time) - from) / past.step_ms);
  const values = past.values.map((value, index) => value ?? (index === last ? old.value : null));
  return { min: [], max: [], ...past, values, from, to: from + past.step_ms * past.values.length, step: past.step_ms, sensors: [] };
}

export const boundsOf = row => (row.limits ?? []).flatMap(({ above, below }) => [above, below]).filter(limit => limit != null);
