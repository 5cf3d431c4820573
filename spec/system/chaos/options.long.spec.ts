import { FAULT_KINDS } from "./schedule.js";
import { commandFor, parseFlags } from "./options.js";
import { defined } from "../../support/defined.js";

describe("the options of npm run chaos", () => {
  it("default to three nodes, eight remote stores, five minutes and every fault", () => {
    expect(parseFlags([])).toMatchObject({
      nodes: 3,
      remotes: 8,
      minutes: 5,
      load: 30,
      rounds: null,
      faults: FAULT_KINDS,
      json: false,
      keep: false,
    });
  });

  it("accept a time or a number of rounds", () => {
    expect(parseFlags(["--minutes", "0.5"])).toMatchObject({ minutes: 0.5, rounds: null });
    expect(parseFlags(["--rounds", "2", "--nodes", "5", "--faults", "kill,pause", "--seed", "9"])).toMatchObject({
      minutes: null,
      rounds: 2,
      nodes: 5,
      faults: ["kill", "pause"],
      seed: 9,
    });
    expect(parseFlags(["--help"])).toBeNull();
  });

  it("are complete in the command that repeats the same faults", () => {
    for (const args of [
      ["--minutes", "0.5", "--seed", "1", "--remotes", "0", "--load", "80"],
      ["--rounds", "2", "--nodes", "5", "--faults", "kill,pause", "--seed", "9", "--clients", "3", "--rate", "50"],
    ]) {
      const flags = defined(parseFlags(args) ?? undefined);
      expect(parseFlags(commandFor(flags).replace("npm run chaos -- ", "").split(" "))).toEqual(flags);
    }
  });

  it.each([
    [["--minutes", "1", "--rounds", "1"], "give --minutes or --rounds, not both"],
    [["--minutes", "0"], '--minutes: "0" is not a number above 0 and up to 100000'],
    [["--load", "101"], '--load: "101" is not an integer from 1 to 100'],
    [["--nodes", "4"], "--nodes: 4 is even"],
    [["--nodes", "1"], '--nodes: "1" is not an integer from 3 to 9'],
    [["--faults", "kill,flood"], '--faults: "flood" is not a kind of fault'],
  ])("are refused with an error message if they are wrong: %j", (args, sentence) => {
    expect(() => parseFlags(args)).toThrow(sentence);
  });
});
