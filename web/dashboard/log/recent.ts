// The ids of the latest lines. As strings in a set, those of a flood would lengthen every garbage collection.

/** An id has 32 hexadecimal digits. */
const WORDS = 4;
const GOLDEN_RATIO = 0x9e3779b1;

/** A hash table with linear probing, which is at most half full. */
class IdSet {
  size = 0;
  private readonly isUsed: Uint8Array;
  private readonly words: Int32Array;

  constructor(capacity: number) {
    this.isUsed = new Uint8Array(2 * capacity);
    this.words = new Int32Array(2 * capacity * WORDS);
  }

  has(id: Int32Array): boolean {
    return this.isUsed[this.slotOf(id)] === 1;
  }

  add(id: Int32Array): void {
    const slot = this.slotOf(id);
    this.isUsed[slot] = 1;
    this.words.set(id, slot * WORDS);
    this.size++;
  }

  clear(): void {
    this.isUsed.fill(0);
    this.size = 0;
  }

  /** The slot that has the id, or else the free one for it. */
  private slotOf(id: Int32Array): number {
    const { isUsed, words } = this;
    let hash = 0;
    for (const word of id) hash = Math.imul(hash ^ word, GOLDEN_RATIO);

    for (let slot = Math.floor(((hash >>> 0) / 2 ** 32) * isUsed.length); ; slot = (slot + 1) % isUsed.length) {
      if (!isUsed[slot] || id.every((word, at) => word === words[slot * WORDS + at])) return slot;
    }
  }
}

/** Remembers at least the latest `capacity` ids, and at most twice as many. */
export class RecentIds {
  private current: IdSet;
  private previous: IdSet;
  private readonly parsed = new Int32Array(WORDS);

  constructor(private readonly capacity: number) {
    this.current = new IdSet(capacity);
    this.previous = new IdSet(capacity);
  }

  /** Returns whether the id is new. */
  add(id: string): boolean {
    const { parsed, current, previous } = this;
    for (let at = 0; at < WORDS; at++) parsed[at] = parseInt(id.slice(8 * at, 8 * at + 8), 16);
    if (current.has(parsed) || previous.has(parsed)) return false;

    if (current.size === this.capacity) {
      previous.clear();
      this.previous = current;
      this.current = previous;
    }

    this.current.add(parsed);
    return true;
  }
}
