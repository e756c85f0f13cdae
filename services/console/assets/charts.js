// SPDX-License-Identifier: Apache-2.0
// Shows the value of a chart that is nearest to the pointer. Without a pointer, the table "Values" has them.

import { localTime } from "./times.js";

function showValue({ type, target, clientX }) {
  const svg = target.closest?.("[data-points]");
  if (!svg) return;
  const [box, { width, height }] = [svg.getBoundingClientRect(), svg.viewBox.baseVal];
  const distance = ([x]) => Math.abs(box.left + (x / width) * box.width - clientX);
  const points = type === "mouseout" ? [] : JSON.parse(svg.dataset.points);
  const [x, time, value] = points.sort((one, other) => distance(one) - distance(other))[0] ?? [];
  svg.querySelector(".cursor").setAttribute("d", value ? `M${x},0V${height}` : "");
  const readout = svg.closest(".chart").querySelector(".readout");
  readout.textContent = value ? `${value} at ${localTime(new Date(time), "clock")}` : "";
}

// A tap sends these events too. "mouseover" also comes when an update has replaced the chart.
for (const type of ["mouseover", "mousemove", "mouseout"]) document.addEventListener(type, showValue);
