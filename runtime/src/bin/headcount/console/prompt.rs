//! The prompt of an interactive console, with line editing and history.
//!
//! While the prompt is shown, the terminal is in raw mode and only the editor may write to it. Other
//! text passes through [`AbovePrompt`], so that the editor can print it and redraw the line. The
//! history is kept in memory only, because commands can contain secrets.
//!
//! The editor runs on its own thread and cannot be cancelled, so it is [`Prompt`] that restores the
//! terminal when the console ends for another reason than a key.

use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headcount::console::request::ConsoleRequest;
use headcount::console::tokenizer;
#[cfg(unix)]
use nix::sys::{signal, termios};
use parking_lot::{Condvar, Mutex};
use rustyline::error::ReadlineError;
use rustyline::{Config, DefaultEditor, ExternalPrinter};
use tokio::sync::mpsc;
use tracing::warn;

use super::input::Line;

const MAX_HISTORY_LINES: usize = 1000;

/// The capacity of the queue of lines. It is far above any paste, because no text is printed while
/// the editor waits for room.
const MAX_QUEUED_LINES: usize = 1 << 20;

/// How long the next prompt waits for a reply, which then appears below its command. A blocked
/// command gets a prompt too, so that Ctrl-D still works.
const REPLY_WAIT: Duration = Duration::from_millis(100);

/// How long the editor waits for the rest of a key sequence after Escape. It prints nothing meanwhile.
const ESCAPE_WAIT_MS: u16 = 500;

/// Turns off bracketed paste, and erases the line with the prompt.
const ERASE_PROMPT: &str = if cfg!(unix) {
    "\x1b[?2004l\r\x1b[K"
} else {
    "\r\n"
};

/// The terminal, once a prompt was started. Like the standard streams, it belongs to the process.
static TERMINAL: OnceLock<Terminal> = OnceLock::new();

struct Terminal {
    printer: Mutex<Box<dyn ExternalPrinter + Send>>,
    /// Whether the console has ended, so that text is written directly again.
    is_closed: AtomicBool,
    /// Whether the editor has drawn a prompt that must be erased after the console has ended.
    is_prompt_shown: Mutex<bool>,
    /// Whether anything was printed since the last line was entered.
    has_printed: Mutex<bool>,
    printed: Condvar,
}

/// A running editor. Dropping it restores the terminal.
#[derive(Debug)]
pub(super) struct Prompt {
    #[cfg(unix)]
    original_mode: termios::Termios,
}

impl Prompt {
    /// Starts the editor, and returns the lines that are entered. Returns `None` unless standard
    /// input and output are both a terminal that supports editing.
    pub(super) fn start(label: &str) -> Option<(Self, mpsc::Receiver<Line>)> {
        if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
            return None;
        }
        let config = Config::builder().max_history_size(MAX_HISTORY_LINES).ok()?;
        let config = config.keyseq_timeout(Some(ESCAPE_WAIT_MS));
        let mut editor = DefaultEditor::with_config(config.build()).ok()?;
        let printer = editor.create_external_printer().ok()?;
        let prompt = Self {
            #[cfg(unix)]
            original_mode: termios::tcgetattr(io::stdin()).ok()?,
        };
        let terminal = TERMINAL.get_or_init(|| Terminal {
            printer: Mutex::new(Box::new(printer)),
            is_closed: AtomicBool::new(false),
            is_prompt_shown: Mutex::new(false),
            has_printed: Mutex::new(false),
            printed: Condvar::new(),
        });
        let (sender, lines) = mpsc::channel(MAX_QUEUED_LINES);
        let text = format!("{label}> ");
        std::thread::Builder::new()
            .name("console-input".to_owned())
            .spawn(move || terminal.run_editor(editor, &text, &sender))
            .ok()?;
        Some((prompt, lines))
    }
}

impl Drop for Prompt {
    /// Writes nothing, because a stalled terminal must not delay the shutdown. The next text or
    /// flush erases the prompt.
    fn drop(&mut self) {
        if let Some(terminal) = TERMINAL.get() {
            terminal.is_closed.store(true, Ordering::SeqCst);
        }
        #[cfg(unix)]
        let _ = termios::tcsetattr(io::stdin(), termios::SetArg::TCSANOW, &self.original_mode);
    }
}

impl Terminal {
    fn run_editor(&self, mut editor: DefaultEditor, prompt: &str, lines: &mpsc::Sender<Line>) {
        let result = self.read_lines(&mut editor, prompt, lines);
        // This releases a writer that is waiting for the next prompt.
        drop(editor);
        match result {
            Ok(()) | Err(ReadlineError::Eof) => {}
            // In raw mode, Ctrl-C is a key. Elsewhere than on Unix, it ends the input as Ctrl-D does.
            Err(ReadlineError::Interrupted) =>
            {
                #[cfg(unix)]
                if signal::raise(signal::Signal::SIGINT).is_ok() {
                    futures::executor::block_on(lines.closed());
                }
            }
            Err(reason) => warn!("the console is closed: cannot read the terminal: {reason}"),
        }
    }

    /// Reads until the console ends. No prompt follows `QUIT`, which would leave the terminal in
    /// raw mode.
    fn read_lines(
        &self,
        editor: &mut DefaultEditor,
        prompt: &str,
        lines: &mpsc::Sender<Line>,
    ) -> Result<(), ReadlineError> {
        while !self.is_closed() {
            *self.is_prompt_shown.lock() = true;
            let entered = editor.readline(prompt);
            *self.is_prompt_shown.lock() = false;
            let entered = match entered {
                // A byte that is not valid UTF-8 discards the line, and must not stop the node.
                Err(ReadlineError::Io(e)) if e.kind() == io::ErrorKind::InvalidData => {
                    warn!(
                        "the line was discarded: it is not valid UTF-8; write bytes as \"\\xHH\""
                    );
                    continue;
                }
                entered => entered?,
            };
            // Pasted text can have several lines.
            for line in entered.lines().filter(|line| !line.trim().is_empty()) {
                editor.add_history_entry(line)?;
                let mut has_printed = self.has_printed.lock();
                *has_printed = false;
                if lines.try_send(Line::Text(line.into())).is_err() || is_quit(line.as_bytes()) {
                    return Ok(());
                }
                self.printed
                    .wait_while_for(&mut has_printed, |it| !*it, REPLY_WAIT);
            }
        }
        Ok(())
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    /// Prints whole lines through the editor. Returns whether it did.
    fn print(&self, text: &[u8]) -> bool {
        if self.is_closed() {
            return false;
        }
        let text = String::from_utf8_lossy(text).into_owned();
        let is_printed = self.printer.lock().print(text).is_ok();
        *self.has_printed.lock() = true;
        self.printed.notify_one();
        is_printed
    }

    fn erase_abandoned_prompt(&self, stream: &mut impl Write) -> io::Result<()> {
        if self.is_closed() {
            let mut is_shown = self.is_prompt_shown.lock();
            if std::mem::take(&mut *is_shown) {
                stream.write_all(ERASE_PROMPT.as_bytes())?;
                stream.flush()?;
            }
        }
        Ok(())
    }
}

fn is_quit(line: &[u8]) -> bool {
    tokenizer::split(line)
        .is_ok_and(|args| ConsoleRequest::parse(&args) == Ok(ConsoleRequest::Quit))
}

/// Standard output or stderr. If it is a terminal with a prompt, text appears above the line that is
/// being typed, so each write must consist of whole lines.
pub(crate) struct AbovePrompt<W> {
    stream: W,
    is_terminal: bool,
}

impl<W: IsTerminal> AbovePrompt<W> {
    /// Wraps a standard stream.
    pub(crate) fn new(stream: W) -> Self {
        Self {
            is_terminal: stream.is_terminal(),
            stream,
        }
    }

    fn terminal(&self) -> Option<&'static Terminal> {
        TERMINAL.get().filter(|_| self.is_terminal)
    }
}

impl<W: IsTerminal + Write> Write for AbovePrompt<W> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        if let Some(terminal) = self.terminal() {
            if terminal.print(text) {
                return Ok(text.len());
            }
            terminal.erase_abandoned_prompt(&mut self.stream)?;
        }
        self.stream.write(text)
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Some(terminal) = self.terminal() {
            terminal.erase_abandoned_prompt(&mut self.stream)?;
        }
        self.stream.flush()
    }
}
