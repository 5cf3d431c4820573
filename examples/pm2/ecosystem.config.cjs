module.exports = {
  apps: [
    {
      name: "tickets",
      cwd: __dirname,
      script: "dist/worker.js",
      exec_mode: "cluster",
      instances: 4, // at least 3
      // Both limits must exceed the 10 s for which a call waits for the cluster.
      listen_timeout: 15_000,
      kill_timeout: 15_000,
      // Don't set `wait_ready`. pm2 would start one worker after the other, but the first needs a second for a majority.
    },
  ],
};
