// The process of one case of the part "growth". Each order runs the case once.
import { defined } from "../../support/defined.js";
import { selectCases } from "../growth/cases.js";
import { loadLibrary, Rig } from "../growth/rig.js";
import { obey } from "../orders.js";

export interface GrowthTask {
  /** URL of the directory with the library's `index.js`. */
  readonly build: string;
  readonly directory: string;
  readonly name: string;
}

export type GrowthOrders = typeof ORDERS;

const { build, directory, name } = JSON.parse(process.argv[2] ?? "") as GrowthTask;
const chosen = defined(selectCases([name])[0]);
const library = await loadLibrary(build);

const ORDERS = {
  run: ({ size }: { readonly size: number }) => new Rig(library, directory).run(chosen, size),
};

await obey(ORDERS);
