// The time zone of the page. A wall time is the zone's date and time of day, as milliseconds since 1970.

const DAY = 86400e3;

/** Reads the `+02:00` at the end of a text. Without one, the offset is 0. */
function parseOffset(text: string): number {
  const [, sign, hours = 0, minutes = 0, seconds = 0] = /([+-])(\d\d):(\d\d)(?::(\d\d))?$/.exec(text) ?? [];
  return (sign === "-" ? -1000 : 1000) * (+hours * 3600 + +minutes * 60 + +seconds);
}

function resolve(name = "UTC"): [name: string, offsetAt: (ms: number) => number] {
  if (name === "UTC") return [name, () => 0];
  // Not every browser takes an offset as a time zone.
  if (/^[+-]\d\d:\d\d$/.test(name)) return [`UTC${name}`, () => parseOffset(name)];
  try {
    const offsets = new Intl.DateTimeFormat("en-US", { timeZone: name, timeZoneName: "longOffset" });
    return [name, (ms) => parseOffset(offsets.format(ms))];
  } catch {
    // The browser does not know the zone.
    return resolve();
  }
}

export let [zone, offsetAt] = resolve();

/** A page calls this once, before it shows a time. */
export function setZone(name?: string): void {
  [zone, offsetAt] = resolve(name);
}

export const wallTime = (ms: number) => ms + offsetAt(ms);

/** The instants of a wall time: none in the hour that a clock change skips, and two in the hour that it repeats. */
export function instants(wall: number): number[] {
  const candidates = new Set([wall - offsetAt(wall - DAY), wall - offsetAt(wall + DAY)]);
  return [...candidates].filter((ms) => wallTime(ms) === wall);
}

/** The first instant of a wall time. A skipped time moves forward with the clock. */
export const instant = (wall: number) => instants(wall)[0] ?? wall - offsetAt(wall - DAY);
