"""Checks of another platform's programs, alone and together with this machine's. `run` starts them."""

import itertools
import os
import re
import signal
import socket
import subprocess
import tempfile
import unittest
from pathlib import Path

from processes import Node, Process, encode, free_address, until

PROGRAMS = Path(os.environ["FOREIGN_PROGRAMS"])
FOREIGN = PROGRAMS / "headcount"
NATIVE = Path(os.environ["NATIVE_PROGRAM"]).absolute()
IS_WINDOWS = os.environ["PLATFORM"] == "windows"


class Checks(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def output_of(self, *command):
        result = subprocess.run(command, cwd=self.directory, input="", capture_output=True, text=True, check=False)
        output = result.stdout + result.stderr
        self.assertEqual(result.returncode, 0, output)
        return output

    def test_the_demo_passes(self):
        # Under QEMU, the demo would start its nodes without the emulator.
        flags = ["--nodes", "3"] if IS_WINDOWS else ["--nodes", "2", "--program", FOREIGN]
        self.output_of(FOREIGN, "demo", "--seconds", "8", *flags)

    def test_a_simulation_replays_in_a_second_process(self):
        # Under QEMU, a debug build is too slow for the full world.
        flags = ["--scenario", "reply-channel", "--world", "full" if IS_WINDOWS else "core"]
        # `meta` would start the second process without the emulator.
        command = [PROGRAMS / "headcount-simulations", "trace", "--seed", "0", "--minutes", "1", *flags]
        trace = self.output_of(*command)
        self.assertNotIn("cannot control", trace)
        self.assertRegex(trace, "[0-9a-f]{12}")
        self.assertEqual(self.output_of(*command), trace)

    def test_a_mixed_cluster_keeps_its_data_through_crashes_and_a_shutdown(self):
        programs = {"a": FOREIGN, "b": NATIVE, "c": NATIVE}
        addresses = {name: free_address() for name in programs}
        settings = {
            "seeds": ",".join(addresses.values()),
            "cluster_size": "3",
            "voters": "a,b,c",
            "resp_mode": "primary",
            "data_dir": "data",
        }
        if IS_WINDOWS:
            settings["keys"] = self.output_of(FOREIGN, "keygen").split()[0]
        else:
            # Under QEMU, a debug build is too slow for encryption and for the usual gossip.
            settings["gossip_interval"] = "1s"
        nodes = {}
        written = []

        def start(*names):
            for name in names:
                nodes[name] = Node(self, programs[name], name=name, listen=addresses[name], **settings)

        def write_and_read(node):
            written.append(f"member-{len(written)}")
            until(lambda: node.call("SADD", "set", written[-1]).isdigit(), "a write")
            until(lambda: set(node.call("SMEMBERS", "set")) == set(written), "all writes")
            until(lambda: f"headcount_nodes_up:{len(nodes)}" in node.call("INFO", "server"), "all nodes")
            self.assertNotRegex(node.output(), "cannot fsync|panicked")

        def use_each_node():
            for node in nodes.values():
                write_and_read(node)

        start(*programs)
        use_each_node()
        for victim in "ba":
            nodes.pop(victim).kill()
            if IS_WINDOWS and "a" in nodes:
                nodes["a"].prints("Its port refuses connections")
            use_each_node()
            start(victim)
            use_each_node()
        for node in nodes.values():
            node.stop()
        # Two nodes now open files that the other platform has written.
        programs.update(a=NATIVE, b=FOREIGN)
        start(*programs)
        use_each_node()

    def test_lua_converts_numbers_as_it_does_here(self):
        foreign, native = (Node(self, program, resp_mode="primary") for program in (FOREIGN, NATIVE))
        self.assertEqual(foreign.call("EVAL", "return string.format('%d', 1700000000000)", 0), "1700000000000")
        expressions = [
            "('%s %% %5.1f %d %q'):format('a', 1.26, '4294967296', 'b')",
            "0x123456789a, tonumber('0x123456789a'), 1e100, 2^53, 1e-7, 0.1",
            "tonumber('123456789a', 16), tonumber(' 0XfFfFfFfFf ', 16), tonumber('zzxzzzzzzz', 36)",
            "tonumber('-1', 16), tonumber(('f'):rep(17), 16), tonumber(777777777777, '8'), tonumber('1.5', 10)",
            "tostring(tonumber('12', 2)), tostring(tonumber(nil))",
            "cjson.encode({2^40}), bit.tohex(2^32 + 5), struct.size('l'), math.floor(2^40 + 0.5)",
        ]
        for invalid in ["'%d'", "'%d', {}", "'%100d', 1", "'%.100d', 1", "'%000000d', 1", "'%', 1", "'%5%', 1", "nil"]:
            expressions.append(f"tostring((pcall(string.format, {invalid})))")
        flags = ["", "-", "+", " ", "#", "0", "+0", "#0", "-0"]
        for parts in itertools.product(flags, ["", "24", ".0", "24.20"], "diouxX"):
            numbers = ["0", "7.9", "2^31", "2^32", "2^62"]
            # C leaves the unsigned value of a negative float undefined, and ARM differs from x86.
            if IS_WINDOWS or parts[-1] in "di":
                numbers += ["-1", "-2^31 - 1", "-2^63"]
            expressions.append(", ".join(f"string.format('%{''.join(parts)}', {number})" for number in numbers))
        for expression in expressions:
            with self.subTest(expression):
                command = ("EVAL", f"return '|' .. table.concat({{ {expression} }}, '|')", 0)
                expected = native.call(*command)
                self.assertEqual(expected[0], "|", expected)
                self.assertEqual(foreign.call(*command), expected)

    def test_a_client_that_has_closed_gets_no_entries(self):
        # Wine's WSAPoll reports a close only after the last byte has been read.
        unread = b"" if IS_WINDOWS else encode("EXISTS", "x" * 100) * 300
        node = Node(self, FOREIGN)
        self.assertEqual(node.call("OWNED", "SET", "open", 1), "OK")
        with node.connect() as connection:
            node.child.send_signal(signal.SIGSTOP)
            os.waitpid(node.child.pid, os.WUNTRACED)
            connection.sendall(encode("OWNED", "SET", "closed", 1) + unread)
            connection.shutdown(socket.SHUT_WR)
            node.child.send_signal(signal.SIGCONT)
            self.assertIn(b"the client has closed", connection.recv(100))

    @unittest.skipUnless(IS_WINDOWS, "only Windows has console events")
    def test_each_console_event_causes_a_graceful_leave(self):
        seed = free_address()
        peer = Node(self, NATIVE, listen=seed)
        peer.call("PING")
        for number, event in {0: "Ctrl-C", 1: "Ctrl-Break", 2: "CTRL_CLOSE_EVENT", 6: "CTRL_SHUTDOWN_EVENT"}.items():
            node = Node(self, FOREIGN, name=f"event{number}", seeds=seed, cluster_size="2")
            process_id = re.search(r"process_id:(\d+)", node.call("INFO", "server"))[1]
            self.output_of(PROGRAMS / "console-event", process_id, str(number))
            node.succeeds()
            node.prints(event)
            peer.prints(f"event{number}.*it left gracefully")

    def test_the_game_of_the_rust_tutorial_is_played(self):
        (self.directory / "headcount.toml").write_text('listen = "127.0.0.1:0"\r\n')
        address = free_address()
        server = Process(self, PROGRAMS / "tutorial-step4", address)
        server.prints("is ready")
        players = {name: Process(self, PROGRAMS / "tutorial-client", name, address) for name in ("alice", "bob")}
        for player in players.values():
            player.prints("welcome")
            player.types("play")
        for sticks, taken in [(7, 3), (4, 1), (3, 3)]:
            for player in players.values():
                mover = player.prints(rf"{sticks} sticks, (\w+) to move")[1]
            players[mover].types(f"take {taken}")
        players["bob"].prints(f"{mover} wins")
        server.stop()


if __name__ == "__main__":
    unittest.main()
