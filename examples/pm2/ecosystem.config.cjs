module.exports = {
  apps: [
    {
      name: "tickets",
      cwd: __dirname,
      script: "worker.ts",
      interpreter: "node", // for TypeScript, pm2 would look for Bun
      exec_mode: "cluster",
      instances: 4, // at least 3
      // This must exceed the 10 s for which a call waits for the cluster.
      listen_timeout: 15_000,
      // This must exceed 13 s, because a stopping worker may begin such a call for another 3 s.
      kill_timeout: 15_000,
      // Don't set `wait_ready`. pm2 would start one worker after the other, but the first needs a second for a majority.
    },
  ],
};
