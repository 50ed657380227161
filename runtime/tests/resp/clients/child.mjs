// The child's side of `servers.mjs`: sends its details, executes the parent's commands, and exits with the parent.
process.on("disconnect", () => process.exit(1));

export function serveCommands(commands, info) {
  process.on("message", async ({ id, command, args }) => {
    try {
      process.send({ id, result: await commands[command](...args) });
    } catch (error) {
      process.send({ id, error: String(error.stack) });
    }
  });
  process.send({ id: 0, result: info });
}
