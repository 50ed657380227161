//! The console on a terminal: its prompt, its history, and restoring the terminal.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::process::{Child, Command};
use std::sync::Arc;
use std::thread;

use nix::sys::termios::{LocalFlags, tcgetattr};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use crate::process::{Plan, program};
use crate::wait::blocking_poll;

/// A process whose standard streams are a pseudoterminal.
struct Session {
    child: Child,
    keyboard: File,
    device: File,
    /// The output after the last text that was expected.
    screen: Arc<Mutex<String>>,
}

impl Session {
    /// Starts a process, and waits for its prompt.
    fn start(mut command: Command, prompt: &str) -> Self {
        let controller = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&controller).unwrap();
        unlockpt(&controller).unwrap();
        let name = ptsname(&controller, Vec::new()).unwrap();
        let device = File::options()
            .read(true)
            .write(true)
            .open(name.to_str().unwrap())
            .unwrap();
        let child = command
            .env("TERM", "xterm")
            .stdin(device.try_clone().unwrap())
            .stdout(device.try_clone().unwrap())
            .stderr(device.try_clone().unwrap())
            .spawn()
            .unwrap();
        let session = Self {
            child,
            keyboard: File::from(controller),
            device,
            screen: Arc::default(),
        };
        let mut display = session.keyboard.try_clone().unwrap();
        let screen = Arc::clone(&session.screen);
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = display.read(&mut buffer) {
                *screen.lock() += &String::from_utf8_lossy(&buffer[..length]);
            }
        });
        session.expect(prompt);
        session
    }

    fn press(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    fn expect(&self, text: &str) {
        let is_shown = blocking_poll(|| self.screen.lock().contains(text));
        let mut screen = self.screen.lock();
        assert!(is_shown, "{text:?} is missing in {screen:?}");
        let end = screen.find(text).unwrap() + text.len();
        screen.drain(..end);
    }

    fn is_raw(&self) -> bool {
        let flags = tcgetattr(&self.device).unwrap().local_flags;
        !flags.contains(LocalFlags::ECHO | LocalFlags::ICANON | LocalFlags::ISIG)
    }

    fn exit_code(&mut self) -> Option<i32> {
        let has_exited = blocking_poll(|| self.child.try_wait().unwrap().is_some());
        assert!(has_exited, "it is still running: {:?}", self.screen.lock());
        self.child.wait().unwrap().code()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn lines_can_be_edited_recalled_and_typed_ahead() {
    let mut session = Session::start(Plan::new("a").command(), "a> ");
    // Ctrl-A moves to the start of the line, and Ctrl-P recalls the previous one.
    session.press("CR visits\x01IN\r\x10\r");
    session.expect("(integer) 1");
    session.expect("(integer) 2");
}

#[test]
fn the_line_being_typed_is_redrawn_after_a_log_line_and_after_a_message() {
    let plan = Plan::new("a");
    let mut session = Session::start(plan.command(), "a> ");
    session.press("SUBSCRIBE chat\r");
    session.expect("(integer) 1");
    session.press("PING hel");
    session.expect("PING hel");
    let mut other = Plan::new("b").seeds([&plan]).start();
    session.expect("linked with b");
    session.expect("a> PING hel");
    other.eventually_shows("PUBLISH chat hi", &["(integer) 1"]);
    session.expect("message chat \"hi\"");
    session.expect("a> PING hel");
    session.press("lo\r");
    session.expect("\"hello\"");
}

#[test]
fn messages_are_printed_after_escape() {
    let plan = Plan::new("a");
    let mut session = Session::start(plan.command(), "a> ");
    let mut other = Plan::new("b").seeds([&plan]).start();
    session.press("SUBSCRIBE chat\r");
    session.expect("(integer) 1");
    session.press("PING");
    session.expect("PING");
    session.press("\x1b");
    other.eventually_shows("PUBLISH chat hi", &["(integer) 1"]);
    session.expect("message chat \"hi\"");
}

/// Ends a console with keys or with a signal, and returns its exit code.
fn end(mut session: Session, way: Result<&str, Signal>) -> Option<i32> {
    assert!(session.is_raw());
    match way {
        Ok(keys) => session.press(keys),
        Err(signal) => kill_process(Pid::from_child(&session.child), signal).unwrap(),
    }
    let code = session.exit_code();
    assert!(!session.is_raw(), "{way:?} left the terminal in raw mode");
    session.expect("\x1b[?2004l");
    code
}

#[test]
fn a_node_leaves_gracefully_and_restores_the_terminal_however_it_is_stopped() {
    for way in [
        Ok("half a line\x03"),
        Ok("\x04"),
        Ok("BLPOP nothing 0\r\x04"),
        Ok("QUIT\r"),
        Err(Signal::INT),
        Err(Signal::TERM),
    ] {
        let session = Session::start(Plan::new("a").command(), "a> ");
        assert_eq!(end(session, way), Some(0), "{way:?}");
    }
}

#[test]
fn the_remote_console_restores_the_terminal_however_it_is_stopped() {
    let node = Plan::new("a").start();
    for (way, code) in [
        (Ok("\x03"), 130),
        (Ok("\x04"), 0),
        (Ok("QUIT\r"), 0),
        (Err(Signal::TERM), 130),
    ] {
        let mut command = program();
        command.args(["ask", "--cluster", "test", node.address()]);
        let session = Session::start(command, &format!("{}> ", node.address()));
        assert_eq!(end(session, way), Some(code), "{way:?}");
    }
}
