"""Sends events with the emitter from PyPI, to the Redis port that the argument names."""

import sys

from socket_io_emitter import Emitter

emitter = Emitter({"host": "127.0.0.1", "port": int(sys.argv[1]), "key": sys.argv[2]})
emitter.Emit("all", {"text": "grüße", "list": [1, -2.5, None, True]}, b"\x00\xff")
emitter.To("red").Emit("red")
emitter.Of("/chat").To("blue").Emit("chat")
emitter.To("red").To("blue").Emit("both")
