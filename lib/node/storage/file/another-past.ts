import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { StorageError } from "../../../base/errors.js";
import type { AnotherPastSlot, RecoveredState } from "../../../base/ports.js";
import { describeChoices } from "../../../core/another-past.js";
import { lastConfigurationOf } from "../log-summary.js";
import { readText } from "./directory.js";
import { FILE_MODE, type Files, syncAtOnce } from "./disk.js";

/** Releases that don't know this file leave it alone, also when they recover the directory. So it names its history. */
export const ANOTHER_PAST_FILE = "another-past.txt";

const DELETING = "Deleting the file allows a start, but the member may then give up its acknowledged writes";

export function anotherPastFile(directory: string, stored: RecoveredState, files: Files): AnotherPastSlot {
  const path = join(directory, ANOTHER_PAST_FILE);
  return {
    noteAnotherPast(history, message) {
      writeFileSync(path, `history ${history}\n\n${message}.\n\n${DELETING}.\n`, { mode: FILE_MODE });
      syncAtOnce(path, "r+");
    },
    async refuseAnotherPast(id) {
      const text = await readText(path, files);
      if (text === null) return;
      const configuration = lastConfigurationOf(stored);
      const history = String(configuration?.identity?.history ?? 0);
      const named = /^history (\d+)\s/.exec(text)?.[1] ?? history; // a full disk may have left the file empty
      if (configuration === undefined || named !== history) return files.rm(path, { force: true });
      const cause = `${id} has met a leader with another past, so it doesn't start while ${path} exists`;
      const choices = `You must choose one of the two pasts, so ${describeChoices(id, "the leader that the file names")}`;
      throw new StorageError("open", `${cause}. ${choices}. ${DELETING}`);
    },
  };
}
