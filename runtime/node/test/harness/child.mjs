// The child's side of `processes.mjs`: sends its details to the parent, then executes the parent's commands.
export function serveCommands(commands, info) {
  const orphaned = () => process.exit(1);
  process.on("message", async ({ command, args }) => {
    try {
      process.send({ result: (await commands[command](...args)) ?? null });
    } catch (error) {
      process.send({ error: String(error.stack) });
    }
    // Close the IPC channel, which is all that still keeps the process running.
    if (command === "end") process.off("disconnect", orphaned).disconnect();
  });
  process.on("disconnect", orphaned);
  process.send({ result: info });
}
