// The icons: strokes on a 20 x 20 grid.

import { html } from "../vendor/htm-preact.js";

const ICONS = {
  buckets: "M10 2.5 17 6v8l-7 3.5L3 14V6zM3 6l7 3.5L17 6M10 9.5v8",
  gauge: "M4.5 16a7.5 7.5 0 1 1 11 0zM10 12l3-4.5",
  building: "M4 17V3h8v14M12 8h4v9M2.5 17h15M7 6.5h2M7 10h2M7 13.5h2",
  bell: "M3.5 14.5 5 12V8a5 5 0 0 1 10 0v4l1.5 2.5zM8.5 17h3",
  sync: "M3.5 7h13L13 3.5M16.5 13h-13L7 16.5",
  rewind: "M3 3.5V7h3.5M3.4 7A7.2 7.2 0 1 1 3 11.5M10 6.5V10l2.5 2",
  up: "M10 16V4M5.5 8.5 10 4l4.5 4.5",
  down: "M10 4v12M5.5 11.5 10 16l4.5-4.5",
  expand: "M5.5 8 10 12.5 14.5 8",
  enlarge: "M12 3.5h4.5V8M16.5 3.5l-5 5M8 16.5H3.5V12M3.5 16.5l5-5",
  folder: "M2.5 15.5v-11h5l2 2.5h8v8.5z",
  file: "M5 2.5h6.5L15.5 6.5v11H5zM11.5 2.5v4h4",
  users: "M7.5 9.5a3 3 0 1 0 0-6 3 3 0 0 0 0 6zM2 16.5c0-5.5 11-5.5 11 0M13 3.8a3 3 0 0 1 0 5.5M15 12c2 .6 3 2 3 4.5",
  group: "M10 7.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5zM5 16.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5zM15 16.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5z",
  key: "M6.5 17a3.5 3.5 0 1 0 0-7 3.5 3.5 0 0 0 0 7zM9 11l7.5-7.5M14 6l2.5 2.5",
  shield: "M10 2.5 4 5v4.5c0 4 2.5 6.5 6 8 3.5-1.5 6-4 6-8V5z",
  chart: "M3.5 3v13.5H17M7 13V9.5M10.5 13V6M14 13v-5",
  nodes: "M10 7V4.5M10 7 5 13M10 7l5 6M10 4.5a1.5 1.5 0 1 0 0-.01zM5 16a1.5 1.5 0 1 0 0-.01zM15 16a1.5 1.5 0 1 0 0-.01z",
  drive: "M2.5 11.5 5 4.5h10l2.5 7v4h-15zM2.5 11.5h15M14.5 13.5h.01",
  list: "M7 5h10M7 10h10M7 15h10M3.5 5h.01M3.5 10h.01M3.5 15h.01",
  plug: "M7 2.5V6M13 2.5V6M5 6h10v3.5a5 5 0 0 1-10 0zM10 14.5v3",
  upload: "M10 13V3.5M6 7l4-4 4 4M3.5 12.5v4h13v-4",
  download: "M10 3v9.5M6 9l4 4 4-4M3.5 12.5v4h13v-4",
  link: "M8.5 11.5l3-3M9 6l2-2a3.5 3.5 0 0 1 5 5l-2 2M11 14l-2 2a3.5 3.5 0 0 1-5-5l2-2",
  trash: "M3.5 5.5h13M8 5.5V3h4v2.5M5 5.5l.8 11.5h8.4L15 5.5M8.5 9v5M11.5 9v5",
  plus: "M10 4v12M4 10h12",
  close: "M5 5l10 10M15 5 5 15",
  check: "M4 10.5l4 4L16 6",
  back: "M12 4.5 6.5 10l5.5 5.5",
  search: "M8.5 14a5.5 5.5 0 1 0 0-11 5.5 5.5 0 0 0 0 11zM12.5 12.5 17 17",
  copy: "M7 7V3h10v10h-4M3 7h10v10H3z",
  clock: "M10 17.5a7.5 7.5 0 1 0 0-15 7.5 7.5 0 0 0 0 15zM10 5.5V10l3 2",
  settings: "M3 6h8M15 6h2M3 14h2M9 14h8M13 6m-2 0a2 2 0 1 0 4 0 2 2 0 1 0-4 0M7 14m-2 0a2 2 0 1 0 4 0 2 2 0 1 0-4 0",
  menu: "M3 5.5h14M3 10h14M3 14.5h14",
  more: "M4.5 10h.01M10 10h.01M15.5 10h.01",
  moon: "M16.5 12A7 7 0 0 1 8 3.5a7 7 0 1 0 8.5 8.5z",
  sun: "M10 13.5a3.5 3.5 0 1 0 0-7 3.5 3.5 0 0 0 0 7zM10 1.5v2M10 16.5v2M1.5 10h2M16.5 10h2M4 4l1.4 1.4M14.6 14.6 16 16M16 4l-1.4 1.4M5.4 14.6 4 16",
  leave: "M8 3.5H3.5v13H8M12.5 6.5 16 10l-3.5 3.5M16 10H7.5",
  warning: "M10 3 2 16.5h16zM10 8v4M10 14.3v.01",
  eye: "M1.5 10C5 4 15 4 18.5 10 15 16 5 16 1.5 10zM10 12.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5z",
  pause: "M7 4.5v11M13 4.5v11",
  play: "M6 4l10 6-10 6z",
};

/** @typedef {keyof typeof ICONS} IconName */

/** @param {{ name: IconName }} props */
export function Icon({ name }) {
  return html`<svg class="icon" viewBox="0 0 20 20" aria-hidden="true"><path d=${ICONS[name]} /></svg>`;
}
