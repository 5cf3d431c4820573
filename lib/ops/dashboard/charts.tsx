import type { VNode } from "preact";
import { useLayoutEffect, useMemo, useRef } from "preact/hooks";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import { count, duration } from "../../events/words.js";
import type { History } from "./history.js";
import type { Span } from "./facts.js";
import { seriesOf } from "./series.js";
import { clock } from "./words.js";

export function Charts({ history, span, timeMs }: { history: History; span: Span; timeMs: number }): VNode {
  const series = useMemo(
    () => seriesOf(history, span),
    [history.changes, Math.floor(span.fromMs / 1000), Math.floor(span.toMs / 1000)],
  );
  const { timesMs, writes, reads, commitMs, diskMs } = series;
  return (
    <section class="panel charts" aria-label="Charts">
      <Chart
        title="Throughput"
        names={["Writes", "Reads"]}
        data={[timesMs, writes, reads]}
        format={perSecond}
        timeMs={timeMs}
      />
      <Chart
        title="Latency"
        names={["Write", "Disk"]}
        data={[timesMs, commitMs, diskMs]}
        format={duration}
        timeMs={timeMs}
      />
    </section>
  );
}

function perSecond(value: number): string {
  return value >= 10_000 ? `${count(value / 1000)}k/s` : `${count(value)}/s`;
}

interface ChartProps {
  readonly title: string;
  readonly names: readonly [string, string];
  readonly data: [number[], (number | null)[], (number | null)[]];
  readonly format: (value: number) => string;
  readonly timeMs: number;
}

function Chart({ title, names, data, format, timeMs }: ChartProps): VNode {
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const [timesMs, ...lines] = data;
  useLayoutEffect(() => {
    const element = box.current;
    if (element === null) return undefined;
    const chart = new uPlot(optionsOf(element, format), data, element);
    plot.current = chart;
    const sizes = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: element.clientHeight }));
    sizes.observe(element);
    const scheme = matchMedia("(prefers-color-scheme: dark)");
    scheme.onchange = () => chart.redraw();
    return () => {
      scheme.onchange = null;
      sizes.disconnect();
      chart.destroy();
    };
  }, [innerWidth]); // the font size depends on the width of the window, and a chart keeps its first font
  useLayoutEffect(() => plot.current?.setData(data), [timesMs]);
  useLayoutEffect(() => {
    const [firstMs = 0] = timesMs;
    const share = (timeMs - firstMs) / Math.max(1, (timesMs.at(-1) ?? 0) - firstMs);
    box.current?.style.setProperty("--cursor", `${100 * Math.min(1, Math.max(0, share))}%`);
  });
  const index = timesMs.findLastIndex((each) => each <= timeMs);
  return (
    <figure>
      <figcaption class="row">
        <h2>{title}</h2>
        {names.map((name, i) => {
          const value = lines[i]?.[index] ?? null;
          return (
            <span class={`key line-${i}`}>
              {name} <b>{value === null ? "–" : format(value)}</b>
            </span>
          );
        })}
      </figcaption>
      <div class="plot" ref={box} role="img" aria-label={`${title} over time`} />
    </figure>
  );
}

function optionsOf(element: HTMLElement, format: (value: number) => string): uPlot.Options {
  // A canvas can't use CSS variables. So board.css assigns the chart's colours to this element's text and borders, and
  // the chart reads them from the computed style.
  const style = getComputedStyle(element);
  const em = parseFloat(style.fontSize);
  const axis = {
    stroke: () => style.color,
    font: `${Math.round(0.8 * em)}px ${style.fontFamily}`,
    ticks: { show: false },
  };
  const line = (stroke: () => string): uPlot.Series => ({
    stroke,
    width: 2,
    points: { show: true, size: 3, fill: stroke },
  });
  return {
    width: element.clientWidth,
    height: element.clientHeight,
    ms: 1,
    legend: { show: false },
    cursor: { show: false },
    scales: { y: { range: (_, _min, max) => [0, Math.max(1, max * 1.1)] } },
    series: [{}, line(() => style.borderTopColor), { ...line(() => style.borderBottomColor), dash: [5, 5] }],
    axes: [
      {
        ...axis,
        grid: { show: false },
        size: 2 * em,
        space: 6 * em,
        values: (_, ticks) => ticks.map((ms) => (ms % 1000 === 0 ? clock(ms) : "")),
      },
      {
        ...axis,
        grid: { stroke: () => style.borderLeftColor, width: 1 },
        size: 4.2 * em,
        space: 2.2 * em,
        values: (_, ticks) => ticks.map(format),
      },
    ],
  };
}
