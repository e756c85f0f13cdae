// SPDX-License-Identifier: Apache-2.0
// Shows times in the time zone of the browser. The server writes them in UTC.

const zones = new Intl.DateTimeFormat("en-GB", { timeZoneName: "short" });

// `form` is "clock" for hours and minutes, "exact" for milliseconds, or missing.
export function localTime(date, form) {
  const text = new Date(date - date.getTimezoneOffset() * 60_000).toISOString().replace("T", " ");
  if (form === "clock") return text.slice(-13, -8);
  const zone = zones.formatToParts(date).find(({ type }) => type === "timeZoneName").value;
  return `${text.slice(0, form === "exact" ? -1 : -5)} ${zone}`;
}

export function localizeTimes(root) {
  for (const time of root.querySelectorAll("time[datetime]")) {
    time.title = time.dateTime;
    time.textContent = localTime(new Date(time.dateTime), time.dataset.form);
  }
  return root;
}

localizeTimes(document);
