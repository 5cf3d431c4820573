import { toBase64 } from "../../../base/base64.js";
import type { FrameSink } from "../../../remote/member/streams.js";
import type { Outgoing } from "../messages.js";

/** A long frame leaves in slices, which show that a slow client is reading. A multiple of 3, so base64 pads no slice. */
const SLICE_BYTES = 48 << 10;
/** How long the last frame has to leave. A session middleware delays `end` until its own store has answered. */
const LAST_FRAME_MS = 2_000;

/** The whole event of each short frame. Many streams send the same frame. */
const EVENTS = new WeakMap<Uint8Array, Buffer>();

/** Writes frames to a response, as server-sent events in base64. */
export class EventSink implements FrameSink {
  private hasEnded = false;

  constructor(
    private readonly outgoing: Outgoing,
    private readonly onEnd: () => void,
  ) {}

  write(frame: Uint8Array, onWritten: () => void, onProgress?: () => void): void {
    if (frame.length <= SLICE_BYTES) return void this.outgoing.write(eventOf(frame), onWritten);
    const writeFrom = (from: number): void => {
      const to = from + SLICE_BYTES;
      const text = (from === 0 ? "data: " : "") + toBase64(frame.subarray(from, to));
      if (to >= frame.length) return void this.outgoing.write(`${text}\n\n`, onWritten);
      this.outgoing.write(text, () => {
        if (this.hasEnded) return;
        onProgress?.();
        writeFrom(to);
      });
    };
    writeFrom(0);
  }

  end(isStuck: boolean): void {
    const { outgoing } = this;
    this.hasEnded = true;
    this.onEnd();
    outgoing.end();
    if (isStuck) return void outgoing.destroy();
    const timer = setTimeout(() => outgoing.destroy(), LAST_FRAME_MS).unref();
    outgoing.once("close", () => clearTimeout(timer));
  }
}

function eventOf(frame: Uint8Array): Buffer {
  const event = EVENTS.get(frame) ?? Buffer.from(`data: ${toBase64(frame)}\n\n`, "latin1");
  EVENTS.set(frame, event);
  return event;
}
