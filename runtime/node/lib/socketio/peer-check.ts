// Fails early without `socket.io-adapter`, which is not installed where an application has bundled Socket.IO.
try {
  require.resolve("socket.io-adapter");
} catch (cause) {
  throw new Error(
    "headcount/socket.io needs the package socket.io-adapter; run `npm install socket.io-adapter` where the server runs, even if a bundle contains Socket.IO",
    { cause },
  );
}
export {};
