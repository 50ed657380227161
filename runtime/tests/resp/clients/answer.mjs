// The other side of `servers.mjs`: says what this process is, does what it is told, and ends with its parent.
process.on("disconnect", () => process.exit(1));

export function answer(orders, is) {
  process.on("message", async ({ id, order, args }) => {
    try {
      process.send({ id, outcome: await orders[order](...args) });
    } catch (error) {
      process.send({ id, error: String(error.stack) });
    }
  });
  process.send({ id: 0, outcome: is });
}
