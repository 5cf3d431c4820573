import { pictureOf } from "./picture.js";
import { Story, type StoryOptions } from "./story.js";

/** A scenario of the protocol. Its script decides when each message arrives and when each write becomes durable. */
export interface Script {
  /** The name of the transcript's file without `.txt`: the scenario's number and a short name. */
  readonly name: string;
  /** The rule that the scenario shows. It is the first line of the transcript. */
  readonly sentence: string;
  readonly options: StoryOptions;
  /** Prepares the cluster. The transcript leaves this out. */
  readonly given: (story: Story) => void;
  readonly play: (story: Story) => void;
}

type Given = StoryOptions & { readonly given?: Script["given"] };

export function script(
  name: string,
  sentence: string,
  { given = () => undefined, ...options }: Given,
  play: Script["play"],
): Script {
  return { name, sentence, options, given, play };
}

/** `a` leads three nodes, and no messages are in flight. */
export const LED_BY_A: Given = { given: (story) => story.ledBy("a") };

/** Returns the whole transcript: the sentence, the nodes' state before, every turn, and the state after. */
export function transcriptOf({ name, sentence, options, given, play }: Script): string {
  const story = new Story(options);
  story.silently(() => given(story));
  const before = pictureOf(story);
  play(story);
  if (story.lines[story.lines.length - 1] !== "") story.picture();
  const number = name.slice(0, name.indexOf("-"));
  return [`${number} ${sentence}`, "", ...before, "", ...story.lines].join("\n");
}
