//! Lua scripts that update an entry and its ownership records atomically.
//!
//! User keys are stored as ordinary Redis keys. Ownership records are stored separately, under
//! `<prefix>headcount:`, and only the scripts write them:
//!
//! - `leases`: origins, scored by the expiry time of their lease
//! - `names`, `nodes:2`: the mapping from node name to origin, and its inverse
//! - `nodes`: a string, which keeps the nodes of release 0.1 from taking a lease
//! - `dead`: origins whose lease has ended and whose entries are being removed
//! - `owners:<origin>`, `owned:<owner>`, `rows:<key>`: who owns which entry, indexed in both
//!   directions
//! - `lost:<origin>`: entries that the origin no longer owns, and has not been told about yet
//! - `deadlines`: keys with ephemeral entries, scored by the sequence number of their last expiry
//!   change
//! - `seq`: the latest sequence number, which is monotonic (`moment` in the scripts)
//! - `run`: the Redis process's run id, the current epoch, and the sequence number at which that
//!   epoch began. A new epoch begins whenever Redis may have reverted to older data, as after a
//!   restart.
//! - `connection:1:<id>`: the number of a process's latest connection, if it has reconnected.
//!   Scripts from its earlier connections are refused.
//!
//! A key with only shared entries has no records.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use redis::{Cmd, Script};

macro_rules! scripts {
    ($($name:ident),* $(,)?) => {
        /// All scripts, ready to be sent.
        #[derive(Debug)]
        pub(super) struct Scripts {
            $(pub(super) $name: PreparedScript,)*
        }

        impl Scripts {
            pub(super) fn new() -> Self {
                Self {
                    $($name: PreparedScript::new(concat!(
                        include_str!("lua/ownership.lua"), "\n",
                        include_str!(concat!("lua/", stringify!($name), ".lua"))
                    )),)*
                }
            }
        }
    };
}

scripts!(
    sadd, remove, hset, set, exchange, count, del, acquire, renew, release, audit, expire, members,
    sweep, leave, reassert, revoke, converted
);

/// A script and its SHA-1 hash.
#[derive(Debug, Clone)]
pub(super) struct PreparedScript {
    text: &'static str,
    hash: Arc<str>,
    /// How often a call has claimed to send the text.
    uploads: Arc<AtomicU64>,
    /// The latest connection on which an ordered call has sent it.
    used_on: Arc<AtomicU64>,
}

/// A script with its keys and arguments.
#[derive(Debug, Clone)]
pub(super) struct ScriptCall {
    script: PreparedScript,
    keys: Vec<Vec<u8>>,
    /// The owner for which it writes, or empty.
    owner: String,
    args: Vec<Vec<u8>>,
}

/// The process that sends a script, and the number of the connection that it uses.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sender {
    pub(super) id: u64,
    pub(super) generation: u64,
}

impl PreparedScript {
    pub(super) fn new(text: &'static str) -> Self {
        Self {
            text,
            hash: Script::new(text).get_hash().into(),
            uploads: Arc::default(),
            used_on: Arc::default(),
        }
    }

    pub(super) fn call<'a>(&self, keys: impl IntoIterator<Item = &'a [u8]>) -> ScriptCall {
        let keys = keys.into_iter().map(<[u8]>::to_vec).collect();
        ScriptCall {
            script: self.clone(),
            keys,
            owner: String::new(),
            args: Vec::new(),
        }
    }
}

impl ScriptCall {
    pub(super) fn owner(mut self, owner: &str) -> Self {
        owner.clone_into(&mut self.owner);
        self
    }

    pub(super) fn arg(mut self, arg: impl AsRef<[u8]>) -> Self {
        self.args.push(arg.as_ref().to_vec());
        self
    }

    pub(super) fn args<'a>(mut self, args: impl IntoIterator<Item = &'a [u8]>) -> Self {
        self.args.extend(args.into_iter().map(<[u8]>::to_vec));
        self
    }

    /// Declares one more key, and returns its index in `KEYS`.
    pub(super) fn add_key(&mut self, key: Vec<u8>) -> usize {
        self.keys.push(key);
        self.keys.len()
    }

    /// The number to pass to [`claim_upload`](Self::claim_upload), read before the call is sent.
    pub(super) fn uploads(&self) -> u64 {
        self.script.uploads.load(Ordering::Relaxed)
    }

    /// Returns whether this call must send the script's text, because no other has since `seen`.
    pub(super) fn claim_upload(&self, seen: u64) -> bool {
        self.script.uploads.fetch_max(seen + 1, Ordering::Relaxed) == seen
    }

    /// Returns whether no earlier call has claimed this on the sender's connection.
    pub(super) fn claim_first_use(&self, sender: Sender) -> bool {
        (self.script.used_on).fetch_max(sender.generation, Ordering::Relaxed) < sender.generation
    }

    /// Builds an `EVALSHA` command, which works once Redis has cached the script.
    pub(super) fn evalsha(&self, sender: Sender) -> Cmd {
        self.command("EVALSHA", self.script.hash.as_bytes(), sender)
    }

    /// Builds a `SCRIPT LOAD` command.
    pub(super) fn load(&self) -> Cmd {
        let mut command = redis::cmd("SCRIPT");
        command.arg("LOAD").arg(self.script.text);
        command
    }

    /// Builds an `EVAL` command with the full script.
    pub(super) fn eval(&self, sender: Sender) -> Cmd {
        self.command("EVAL", self.script.text.as_bytes(), sender)
    }

    fn command(&self, name: &str, script: &[u8], sender: Sender) -> Cmd {
        let Sender { id, generation } = sender;
        let mut command = redis::cmd(name);
        command
            .arg(script)
            .arg(self.keys.len())
            .arg(&self.keys)
            .arg(format!("{id:016x} {generation} {}", self.owner))
            .arg(&self.args);
        command
    }
}
