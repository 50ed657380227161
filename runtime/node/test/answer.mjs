// The other side of `processes.mjs`: says what this process is, and does what it is told.
export function answer(orders, is) {
  const orphaned = () => process.exit(1);
  process.on("message", async ({ order, args }) => {
    try {
      process.send({ outcome: (await orders[order](...args)) ?? null });
    } catch (error) {
      process.send({ error: String(error.stack) });
    }
    // Nothing else keeps it running then.
    if (order === "end") process.off("disconnect", orphaned).disconnect();
  });
  process.on("disconnect", orphaned);
  process.send({ outcome: is });
}
