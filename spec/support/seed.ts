/** The seed of all random tests. It is fixed, so no run fails by chance. Set `RXRAFT_FUZZ_SEED` to search further. */
export const SEED = Number(process.env["RXRAFT_FUZZ_SEED"] ?? 1);
